package server

import (
	"fmt"
	"maps"
	"testing"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestRoomAnswer: the registry promises only what a collection then frees.
func TestRoomAnswer(t *testing.T) { inBothStorages(t, testRoomAnswer) }

func testRoomAnswer(t *testing.T, f *fixture) {
	f.push("a", "v1", 1, 2, 3, 4)
	f.push("a", "v2", 2)
	f.push("b", "v1", 3)
	f.push("c", "v1", 4, 5)
	f.push("d", "v1", 6)
	ctx := wait.Context(t)
	must(t, f.open("hub", "d/model").Reserve(ctx, "v2", 0))
	question := builtin.RoomQuestion{Repository: "e/model", Tag: "v1"}
	for _, namespace := range []string{"a", "c", "d"} {
		question.Images = append(question.Images, builtin.Tags{Repository: namespace + "/model", Tags: []string{"v1", "v1-modelpack", "absent"}})
	}
	ask := func() (answer builtin.RoomAnswer) {
		wait.Until(t, func() (err error) { // an answered request may still keep the collector out
			answer, err = f.as("hub").AskForRoom(ctx, question)
			return err
		})
		return answer
	}
	if answer := ask(); answer.Lacks != 0 || len(answer.Shares) > 0 {
		t.Errorf("before a refusal: %+v", answer)
	}
	if err := f.open("hub", "e/model").Reserve(ctx, "v1", maxReservedBytes); err == nil {
		t.Fatal("the upload fits")
	}
	before, shards, promised := ask(), map[string]int64{}, int64(0)
	for _, share := range before.Shares {
		shards[fmt.Sprint(share.Images)] = share.Bytes / f.shardSize()
		promised += share.Bytes
	}
	if want := map[string]int64{"[0]": 1, "[1]": 1, "[0 1]": 1}; !maps.Equal(shards, want) {
		t.Errorf("shards by their images: %v, want %v", shards, want)
	}
	for _, image := range question.Images {
		f.untag(image.Repository, "v1")
	}
	if freed := before.Lacks - ask().Lacks; freed < promised || freed >= promised+f.shardSize() {
		t.Errorf("%d bytes are freed, and %d were promised", freed, promised)
	}
	for _, who := range []string{"mirror", "registry", "node", "a@v1"} {
		if _, err := f.as(who).AskForRoom(ctx, question); err == nil {
			t.Errorf("%s gets an answer", who)
		}
	}
}
