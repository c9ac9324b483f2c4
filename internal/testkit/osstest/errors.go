package osstest

import (
	"encoding/base64"
	"encoding/xml"
	"net/http"

	"github.com/shoal-project/shoal/internal/testkit/buckettest"
)

// Error is an error document of OSS.
type Error struct {
	XMLName           xml.Name `xml:"Error"`
	Status            int      `xml:"-"`
	Code              string
	Message           string
	RequestID         string `xml:"RequestId"`
	HostID            string `xml:"HostId"`
	Bucket            string `xml:",omitempty"`
	Endpoint          string `xml:",omitempty"`
	Key               string `xml:",omitempty"`
	OSSAccessKeyID    string `xml:"OSSAccessKeyId,omitempty"`
	SignatureProvided string `xml:",omitempty"`
	StringToSign      string `xml:",omitempty"`
	EC                string `xml:",omitempty"`
}

func invalid(message string) *Error {
	return &Error{Status: http.StatusBadRequest, Code: "InvalidArgument", Message: message}
}

func noBucket() *Error {
	return &Error{Status: http.StatusNotFound, Code: "NoSuchBucket", Message: "The specified bucket does not exist.", EC: "0015-00000101"}
}

// faultError returns the error document of an injected fault.
func faultError(f Fault) *Error {
	e := &Error{Status: f.Status, Code: f.Code, Message: f.Message, Endpoint: f.Endpoint}
	if e.Code == "" {
		e.Code = map[int]string{
			http.StatusTooManyRequests:     "QpsLimitExceeded",
			http.StatusInternalServerError: "InternalError",
			http.StatusServiceUnavailable:  "ServiceUnavailable",
		}[f.Status]
	}
	if e.Message == "" {
		e.Message = "injected fault"
	}
	return e
}

// write sends the error document. The answer to a HEAD request has it in a header.
func (e *Error) write(w http.ResponseWriter, c *call) {
	e.RequestID, e.HostID = c.id, c.Host
	if e.EC != "" {
		w.Header().Set("X-Oss-Ec", e.EC)
	}
	if c.Method != http.MethodHead {
		buckettest.WriteXML(w, e.Status, e)
		return
	}
	raw, _ := xml.Marshal(e) // it never fails, because all fields are strings
	w.Header().Set("X-Oss-Err", base64.StdEncoding.EncodeToString(append([]byte(xml.Header), raw...)))
	w.WriteHeader(e.Status)
}
