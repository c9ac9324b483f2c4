package model

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
)

// The shortest and the longest segment, in bytes.
const (
	minSegment = 4 << 20
	maxSegment = 256 << 20
)

// SegmentLength returns the length of the segments of a blob of size bytes.
//
// A blob without a pieces root cannot be verified piece by piece before all of it is there. So nodes share it in
// segments. The mirror computes the hashes of a segment as soon as it has the segment's bytes, and each segment has its
// own swarm. Nodes are one segment behind the mirror. A segment is at most 1/16 of a blob of 64 MiB or more, and at
// most 1/32 of a blob of 8 GiB or more. A blob of 100 GB has about 400 segments.
func SegmentLength(size int64) int64 {
	length := int64(minSegment)
	for length < maxSegment && length*32 < size {
		length *= 2
	}
	return length
}

// NumSegments returns the number of segments of a blob of size bytes.
func NumSegments(size int64) int { return countPieces(size, SegmentLength(size)) }

// SegmentSpan returns the offset and the length of segment i of a blob of size bytes.
func SegmentSpan(i int, size int64) (off, n int64) {
	length := SegmentLength(size)
	off = int64(i) * length
	return off, min(length, size-off)
}

// Segment has the hashes of a segment. They are only as trustworthy as the mirror that sent them,
// until the sha256 of the whole blob was checked.
type Segment struct {
	// Root is the BEP 52 pieces root of the segment.
	Root Hash
	// Hashes is the hash layer of the segment.
	Hashes HashLayer
}

// SegmentList is a mirror's answer to a request for the segments of a blob, beginning with segment number From. It
// contains the segments that the mirror has hashed so far.
type SegmentList struct {
	// Size is the blob's length in bytes.
	Size int64
	// From is the number of the first segment in Segments.
	From     int
	Segments []Segment
}

// wireSegments is the JSON form of SegmentList. Hash layers are in base64.
type wireSegments struct {
	Size int64 `json:"size"`
	// Length is the sender's SegmentLength.
	Length   int64         `json:"length"`
	From     int           `json:"from"`
	Segments []wireSegment `json:"segments"`
}

type wireSegment struct {
	Root   Hash   `json:"root"`
	Hashes string `json:"hashes"`
}

// MaxSegmentList is the maximum size of a SegmentList in JSON, in bytes. A segment takes at most 22 KiB.
const MaxSegmentList = 4 << 20

// MarshalJSON implements json.Marshaler.
func (l SegmentList) MarshalJSON() ([]byte, error) {
	out := wireSegments{Size: l.Size, Length: SegmentLength(l.Size), From: l.From, Segments: []wireSegment{}}
	for _, s := range l.Segments {
		raw, err := s.Hashes.MarshalBinary()
		if err != nil {
			return nil, err
		}
		out.Segments = append(out.Segments, wireSegment{s.Root, base64.StdEncoding.EncodeToString(raw)})
	}
	return json.Marshal(out)
}

// ParseSegmentList reads the JSON form for a blob of size bytes. It checks the hash layer of each
// segment against its root.
func ParseSegmentList(raw []byte, size int64) (SegmentList, error) {
	var in wireSegments
	if err := json.Unmarshal(raw, &in); err != nil {
		return SegmentList{}, fmt.Errorf("segments: %w", err)
	}
	if in.Size != size {
		return SegmentList{}, fmt.Errorf("segments: they are of a blob of %d bytes, this one has %d", in.Size, size)
	}
	if in.Length != SegmentLength(size) {
		return SegmentList{}, fmt.Errorf("segments: they have %d bytes, and this release expects %d", in.Length, SegmentLength(size))
	}
	if in.From < 0 || in.From > NumSegments(size) || len(in.Segments) > NumSegments(size)-in.From {
		return SegmentList{}, fmt.Errorf("segments: %d from number %d on, the blob has %d", len(in.Segments), in.From, NumSegments(size))
	}
	out := SegmentList{Size: size, From: in.From}
	for k, s := range in.Segments {
		wire, err := base64.StdEncoding.DecodeString(s.Hashes)
		if err != nil {
			return SegmentList{}, fmt.Errorf("segment %d: %w", in.From+k, err)
		}
		_, n := SegmentSpan(in.From+k, size)
		hashes, err := ParseHashLayer(wire, s.Root, n)
		if err != nil {
			return SegmentList{}, fmt.Errorf("segment %d: %w", in.From+k, err)
		}
		out.Segments = append(out.Segments, Segment{s.Root, slices.Clip(hashes)})
	}
	return out, nil
}
