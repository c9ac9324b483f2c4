package choice

// For tests that use the annotation's parser, which imports this package.
var (
	MissingIn, GroupSets, IsWeights = missingIn, groupSets, isWeights
	BytesOf, KeepSigned, SeriesName = bytesOf, keepSigned, seriesName
)
