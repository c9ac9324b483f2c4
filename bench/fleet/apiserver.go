package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// object is any object of the simulated API servers.
type object struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`

	Spec   json.RawMessage `json:"spec,omitempty"`
	Status json.RawMessage `json:"status,omitempty"`
}

// resource simulates one resource of an API server, with as much as a hub needs to deliver models: streamed lists, watches,
// get, create and apply. It ignores selectors, because all its objects are the hub's.
type resource struct {
	kind metav1.TypeMeta
	// written is called after a client has written an object. It may be nil.
	written func(object)
	writes  *atomic.Int64

	mu      sync.Mutex
	objects map[string]object
	events  [][]byte      // the resource version of each is its index plus one
	changed chan struct{} // is closed and replaced with each event
}

// addResource serves a resource of a group version.
func addResource(mux *http.ServeMux, writes *atomic.Int64, version, kind, plural string) *resource {
	r := &resource{kind: metav1.TypeMeta{APIVersion: version, Kind: kind}, writes: writes, objects: map[string]object{}, changed: make(chan struct{})}
	path := "/apis/" + version + "/" + plural
	mux.HandleFunc("GET "+path, r.watch)
	mux.HandleFunc("GET "+path+"/{name}", r.get)
	mux.HandleFunc("POST "+path, r.write)
	mux.HandleFunc("PATCH "+path+"/{name}", r.write)
	return r
}

func encode[T any](value T) json.RawMessage {
	raw, _ := json.Marshal(value) // the types of the API can be encoded
	return raw
}

func event(kind string, o object) []byte {
	return fmt.Appendf(nil, `{"type":%q,"object":%s}`+"\n", kind, encode(o))
}

// put stores an object, and returns it as it is stored.
func (r *resource) put(o object) object {
	r.mu.Lock()
	defer r.mu.Unlock()
	kind := "MODIFIED"
	old, exists := r.objects[o.Name]
	if !exists {
		kind, old.UID, old.CreationTimestamp = "ADDED", types.UID(fmt.Sprintf("00000000-0000-4000-8000-%012d", len(r.events))), metav1.Now()
	}
	if o.Generation = old.Generation; string(o.Spec) != string(old.Spec) {
		o.Generation++
	}
	o.TypeMeta, o.UID, o.CreationTimestamp, o.ResourceVersion = r.kind, old.UID, old.CreationTimestamp, strconv.Itoa(len(r.events)+1)
	r.objects[o.Name], r.events = o, append(r.events, event(kind, o))
	close(r.changed)
	r.changed = make(chan struct{})
	return o
}

func answer(w http.ResponseWriter, status int, body []byte) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_, _ = w.Write(body) // the hub may have stopped
}

func (r *resource) get(w http.ResponseWriter, req *http.Request) {
	r.mu.Lock()
	o, exists := r.objects[req.PathValue("name")]
	r.mu.Unlock()
	if !exists {
		answer(w, http.StatusNotFound, []byte(`{"kind":"Status","apiVersion":"v1","status":"Failure","reason":"NotFound","code":404}`))
		return
	}
	answer(w, http.StatusOK, encode(o))
}

func (r *resource) write(w http.ResponseWriter, req *http.Request) {
	r.writes.Add(1)
	var o object
	if err := json.NewDecoder(req.Body).Decode(&o); err != nil || o.Name == "" {
		http.Error(w, "only whole objects are simulated", http.StatusNotImplemented)
		return
	}
	o = r.put(o)
	if answer(w, http.StatusOK, encode(o)); r.written != nil {
		r.written(o)
	}
}

func (r *resource) watch(w http.ResponseWriter, req *http.Request) {
	query := req.URL.Query()
	if query.Get("watch") != "true" {
		http.Error(w, "only streamed lists are simulated", http.StatusNotImplemented)
		return
	}
	next, _ := strconv.Atoi(query.Get("resourceVersion"))
	var first []byte
	if r.mu.Lock(); query.Has("sendInitialEvents") {
		for _, o := range r.objects {
			first = append(first, event("ADDED", o)...)
		}
		next = len(r.events)
		first = append(first, event("BOOKMARK", object{TypeMeta: r.kind, ObjectMeta: metav1.ObjectMeta{
			ResourceVersion: strconv.Itoa(next), Annotations: map[string]string{metav1.InitialEventsAnnotationKey: "true"},
		}})...)
	}
	r.mu.Unlock()
	answer(w, http.StatusOK, first)
	for {
		r.mu.Lock()
		events, changed := r.events[next:], r.changed
		r.mu.Unlock()
		for _, e := range events {
			_, _ = w.Write(e) // Flush returns the error
		}
		if next += len(events); http.NewResponseController(w).Flush() != nil {
			return
		}
		select {
		case <-changed:
		case <-req.Context().Done():
			return
		}
	}
}
