package wire

// SelectionPath answers GET ?namespace=&selector=&revision=&wait= with a DesiredReply. It lists the Name, ObjectName,
// ObjectCreated and Reference of the models whose labels match. So no node needs the labels of all models.
const SelectionPath = "/v1/selection"
