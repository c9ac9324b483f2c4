package s3test

import (
	"encoding/xml"
	"net/http"

	"github.com/shoal-project/shoal/internal/testkit/buckettest"
)

// Error is an error document of S3.
type Error struct {
	XMLName           xml.Name `xml:"Error"`
	Status            int      `xml:"-"`
	Code              string
	Message           string
	Bucket            string `xml:",omitempty"`
	Endpoint          string `xml:",omitempty"`
	Region            string `xml:",omitempty"`
	Key               string `xml:",omitempty"`
	Condition         string `xml:",omitempty"`
	AWSAccessKeyID    string `xml:"AWSAccessKeyId,omitempty"`
	StringToSign      string `xml:",omitempty"`
	SignatureProvided string `xml:",omitempty"`
	CanonicalRequest  string `xml:",omitempty"`
	HeadersNotSigned  string `xml:",omitempty"`
	RequestID         string `xml:"RequestId"`
	HostID            string `xml:"HostId"`
}

func invalid(message string) *Error {
	return &Error{Status: http.StatusBadRequest, Code: "InvalidArgument", Message: message}
}

func forbidden(code, message string) *Error {
	return &Error{Status: http.StatusForbidden, Code: code, Message: message}
}

func noBucket(name string) *Error {
	return &Error{Status: http.StatusNotFound, Code: "NoSuchBucket", Message: "The specified bucket does not exist", Bucket: name}
}

// write sends the error. The answer to a HEAD request has only the status.
func (e *Error) write(w http.ResponseWriter, method, id string) {
	if method == http.MethodHead {
		w.WriteHeader(e.Status)
		return
	}
	e.RequestID, e.HostID = id, "aWQ="
	buckettest.WriteXML(w, e.Status, e)
}
