package builtin

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
)

// RoomPath is where the registry answers a RoomQuestion of the hub. It deletes nothing.
const RoomPath = "/shoal/v1/room"

// RoomQuestion asks whether deleting some images would help an upload that was refused for lack of room.
type RoomQuestion struct {
	// Repository and Tag are those of the refused reservation.
	Repository string `json:"repository"`
	Tag        string `json:"tag"`
	// Images are those that could be deleted.
	Images []Tags `json:"images"`
}

// Tags are the tags that keep an image. Some of them may not exist.
type Tags struct {
	Repository string   `json:"repository"`
	Tags       []string `json:"tags"`
}

// RoomAnswer says what the upload lacks, and what the images would give. Their sizes do not tell that,
// because images share layers, also across namespaces.
type RoomAnswer struct {
	// Lacks is how many more bytes the upload needs now. It is 0 if it fits, or was not refused lately.
	Lacks  int64   `json:"lacks"`
	Shares []Share `json:"shares,omitempty"`
}

// Share is the room that gets free when all of some images are deleted.
type Share struct {
	// Images are indexes of RoomQuestion.Images.
	Images []int `json:"images"`
	Bytes  int64 `json:"bytes"`
}

// AskForRoom returns the registry's answer.
func (c *Client) AskForRoom(ctx context.Context, question RoomQuestion) (answer RoomAnswer, err error) {
	body, err := json.Marshal(question)
	if err != nil {
		return answer, err
	}
	err = c.send(ctx, http.MethodPost, RoomPath, bytes.NewReader(body), &answer)
	return answer, err
}
