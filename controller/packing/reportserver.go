package packing

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/shoal-project/shoal/controller/internal/podtoken"
	"github.com/shoal-project/shoal/internal/builtin"
)

// ReportsPath is the path at which the handler of NewReportServer must be served. The UID of a ModelDistribution follows it.
const ReportsPath = "/v1/packings/"

// Limits for requests of Pods. Every user who can create Pods can send anything.
const (
	// maxReportBytes is the maximum size of a request. A state of 900 KiB takes 1,200 KiB in base64.
	maxReportBytes = 2 << 20
	// maxParallelReports is how many reports are decoded and stored at one time. Others wait. Each needs a few times
	// maxReportBytes of memory.
	maxParallelReports = 8
	// maxNamespaceRequests is how many requests of one namespace are served concurrently. Each packing is also limited
	// to one request at a time. Further requests are rejected.
	maxNamespaceRequests = 8
	// requestTimeout limits a whole request, and bodyTimeout the reading of its body.
	requestTimeout, bodyTimeout = 30 * time.Second, 10 * time.Second
	// minReportInterval is the shortest time between two reports of a packing. Each may write 1 MiB to etcd.
	minReportInterval = time.Second
)

// reportServer stores the reports of packing Jobs.
type reportServer struct {
	tokens     podtoken.Reviewer
	configMaps typedcorev1.ConfigMapInterface
	slots      chan struct{} // for maxParallelReports

	mu     sync.Mutex
	active map[string]int // requests that are being served, by NAMESPACE and by NAMESPACE/UID
}

// NewReportServer returns the handler that the Pods of packing Jobs report to. GET returns the state from which a Pod
// continues, and PUT stores a reportAndState. The query parameter "attempt" identifies the attempt. The built-in
// registry checks the login of a Pod here (builtin.LoginPath).
//
// Reports are stored in ConfigMaps in the hub's namespace, where the hub's elected leader reads them. So every replica
// of the hub can serve the handler.
func NewReportServer(client kubernetes.Interface, namespace string) http.Handler {
	s := &reportServer{
		tokens:     podtoken.Reviewer{Tokens: client.AuthenticationV1().TokenReviews()},
		configMaps: client.CoreV1().ConfigMaps(namespace), slots: make(chan struct{}, maxParallelReports), active: map[string]int{},
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+ReportsPath+"{uid}", s.handle(sendState))
	mux.HandleFunc("PUT "+ReportsPath+"{uid}", s.handle(s.saveReport))
	mux.HandleFunc("GET "+ReportsPath+"{uid}/registry", s.handle(sendGrant))
	return mux
}

// httpError is an error with its HTTP status.
type httpError struct {
	status  int
	message string
}

// Error implements error.
func (e *httpError) Error() string { return e.message }

// podHandler answers a Pod that was authorized. state is the ConfigMap of its packing.
type podHandler func(ctx context.Context, w http.ResponseWriter, r *http.Request, state *corev1.ConfigMap) error

func (s *reportServer) handle(answer podHandler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
		defer cancel()
		deadline, _ := ctx.Deadline()
		connection := http.NewResponseController(w)
		err := errors.Join(connection.SetReadDeadline(deadline), connection.SetWriteDeadline(deadline))
		if err == nil {
			err = s.serve(ctx, w, r, answer)
		}
		if rejected, ok := errors.AsType[*httpError](err); ok {
			http.Error(w, rejected.message, rejected.status)
		} else if err != nil {
			http.Error(w, err.Error()+": try again", http.StatusServiceUnavailable)
		}
	}
}

// serve authorizes a Pod and answers it. The Pod is identified before it can use any capacity, so a hostile Pod blocks only
// its own namespace.
func (s *reportServer) serve(ctx context.Context, w http.ResponseWriter, r *http.Request, answer podHandler) error {
	pod, err := s.identifyPod(ctx, r)
	if err != nil {
		return err
	}
	if !s.beginRequest(pod, r.PathValue("uid")) {
		return &httpError{http.StatusTooManyRequests, "other requests of this packing or its namespace are being served: try again"}
	}
	defer s.endRequest(pod, r.PathValue("uid"))
	state, err := s.readState(ctx, r, pod)
	if err != nil {
		return err
	}
	return answer(ctx, w, r, state)
}

// beginRequest counts a request of a Pod until endRequest. It returns false if there are too many.
func (s *reportServer) beginRequest(pod podtoken.Pod, uid string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	packing := pod.Namespace + "/" + uid
	if s.active[packing] > 0 || s.active[pod.Namespace] >= maxNamespaceRequests {
		return false
	}
	s.active[packing]++
	s.active[pod.Namespace]++
	return true
}

func (s *reportServer) endRequest(pod podtoken.Pod, uid string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range []string{pod.Namespace, pod.Namespace + "/" + uid} {
		if s.active[key]--; s.active[key] == 0 {
			delete(s.active, key)
		}
	}
}

// identifyPod returns the Pod that has sent r. Its ServiceAccount must have the name of the packing, or be
// roleAccount.
func (s *reportServer) identifyPod(ctx context.Context, r *http.Request) (podtoken.Pod, error) {
	pod, err := s.tokens.Review(ctx, r)
	if errors.Is(err, podtoken.ErrRefused) {
		return pod, &httpError{http.StatusUnauthorized, err.Error()}
	}
	if name := namePrefix + r.PathValue("uid"); err == nil && pod.ServiceAccount != name && pod.ServiceAccount != roleAccount {
		return pod, &httpError{http.StatusForbidden, fmt.Sprintf("the ServiceAccount %s may not report for this packing: it is not %s", pod.ServiceAccount, name)}
	}
	return pod, err
}

// readState returns the ConfigMap of a packing, if pod belongs to the current attempt of the packing.
func (s *reportServer) readState(ctx context.Context, r *http.Request, pod podtoken.Pod) (*corev1.ConfigMap, error) {
	name := namePrefix + r.PathValue("uid")
	state, err := s.configMaps.Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, &httpError{http.StatusGone, "this packing has ended"}
	}
	if err != nil {
		return nil, fmt.Errorf("read the ConfigMap %s: %w", name, err)
	}
	// Users can create a ServiceAccount with the same name in their own namespace.
	if namespace, _, _ := strings.Cut(state.Annotations[distributionAnnotation], "/"); pod.Namespace != namespace {
		return nil, &httpError{http.StatusForbidden, fmt.Sprintf("a Pod of the namespace %s may not report for this packing", pod.Namespace)}
	}
	if r.URL.Query().Get("attempt") != state.Annotations[attemptAnnotation] {
		return nil, &httpError{http.StatusGone, "another attempt has replaced this one"}
	}
	if pod.ServiceAccount != name && pod.ServiceAccount != state.Annotations[accountAnnotation] {
		return nil, &httpError{http.StatusForbidden, "this packing does not run with the ServiceAccount " + pod.ServiceAccount}
	}
	return state, nil
}

// sendState implements podHandler for GET.
func sendState(_ context.Context, w http.ResponseWriter, _ *http.Request, state *corev1.ConfigMap) error {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(reportAndState{State: state.BinaryData}) // an error means that the Pod is gone
	return nil
}

// sendGrant implements podHandler for the built-in registry, which passes on the token of a Pod.
func sendGrant(_ context.Context, w http.ResponseWriter, _ *http.Request, state *corev1.ConfigMap) error {
	grant := builtin.Grant{Repository: state.Annotations[repositoryAnnotation], Tag: state.Annotations[tagAnnotation]}
	if grant.Repository == "" {
		return &httpError{http.StatusForbidden, "this packing does not use the built-in registry"}
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(grant) // an error means that the registry is gone
	return nil
}

// saveReport implements podHandler for PUT.
func (s *reportServer) saveReport(ctx context.Context, w http.ResponseWriter, r *http.Request, state *corev1.ConfigMap) error {
	last, err := time.Parse(time.RFC3339Nano, state.Annotations[reportTimeAnnotation])
	if since := time.Since(last); err == nil && since >= 0 && since < minReportInterval {
		return &httpError{http.StatusTooManyRequests, "this packing has just reported: try again"}
	}
	raw, err := readBody(ctx, w, r)
	if err != nil {
		return err
	}
	select { // only after the body was read, because a Pod may send it slowly
	case s.slots <- struct{}{}:
		defer func() { <-s.slots }()
	case <-ctx.Done():
		return errors.New("too many packings report at the same time")
	}
	var received reportAndState
	if err := json.Unmarshal(raw, &received); err != nil {
		return &httpError{http.StatusBadRequest, "the report cannot be read: " + err.Error()}
	}
	if err := errors.Join(received.validate(), checkState(received.State)); err != nil {
		return &httpError{http.StatusBadRequest, err.Error()}
	}
	report, err := json.Marshal(received.jobReport)
	if err != nil {
		return err
	}
	state.Annotations[reportAnnotation], state.Annotations[reportTimeAnnotation] = string(report), time.Now().Format(time.RFC3339Nano)
	state.BinaryData = received.State
	// The API server rejects this if the ConfigMap has changed since it was read, for example because another attempt
	// has started.
	if _, err := s.configMaps.Update(ctx, state, metav1.UpdateOptions{}); err != nil {
		return fmt.Errorf("write the ConfigMap %s: %w", state.Name, err)
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// readBody reads the body of r within bodyTimeout.
func readBody(ctx context.Context, w http.ResponseWriter, r *http.Request) ([]byte, error) {
	connection := http.NewResponseController(w)
	if err := connection.SetReadDeadline(time.Now().Add(bodyTimeout)); err != nil {
		return nil, err
	}
	raw, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxReportBytes))
	if _, tooLong := errors.AsType[*http.MaxBytesError](err); tooLong {
		return nil, &httpError{http.StatusRequestEntityTooLarge, fmt.Sprintf("the report has more than %d bytes", maxReportBytes)}
	}
	if err != nil {
		return nil, &httpError{http.StatusBadRequest, "the report cannot be read: " + err.Error()}
	}
	// The server keeps reading from the connection, and would cancel ctx at the deadline of the body.
	deadline, _ := ctx.Deadline()
	return raw, connection.SetReadDeadline(deadline)
}
