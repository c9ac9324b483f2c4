package packing

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/shoal-project/shoal/controller/internal/podtoken"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

const testUID = "11111111-2222-3333-4444-555555555555"

// newTestServer returns a report server with one packing of the namespace models, whose current attempt is "two". The
// token of a Pod is NAMESPACE:SERVICEACCOUNT here.
func newTestServer(t *testing.T) (*fake.Clientset, http.Handler) {
	t.Helper()
	client := fake.NewClientset(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{
		Name: namePrefix + testUID, Namespace: "shoal-system",
		Annotations: map[string]string{
			attemptAnnotation: "two", distributionAnnotation: "models/qwen", repositoryAnnotation: "models/qwen", tagAnnotation: "v1",
		},
	}})
	client.PrependReactor("create", "tokenreviews", func(action clienttesting.Action) (bool, runtime.Object, error) {
		review := action.(clienttesting.CreateAction).GetObject().(*authenticationv1.TokenReview)
		if review.Spec.Token == "down" {
			return true, nil, errors.New("the API server is down")
		}
		review.Status = authenticationv1.TokenReviewStatus{
			Authenticated: strings.Contains(review.Spec.Token, ":"), Audiences: []string{podtoken.Audience},
			User: authenticationv1.UserInfo{
				Username: "system:serviceaccount:" + review.Spec.Token,
				Extra:    map[string]authenticationv1.ExtraValue{"authentication.kubernetes.io/pod-name": {"pod"}},
			},
		}
		return true, review, nil
	})
	return client, NewReportServer(client, "shoal-system")
}

func TestReportServer(t *testing.T) {
	const own = "models:" + namePrefix + testUID
	good := `{"doneBytes":5,"totalBytes":10,"state":{"pack_` + hexA + `_` + hexB + `.json":"e30="}}`
	for name, tc := range map[string]struct {
		method, token, uid, attempt, body string
		status                            int
		want                              string // in the answer
	}{
		"report":                     {"PUT", own, testUID, "two", good, 204, ""},
		"login":                      {"GET", own, testUID + "/registry", "two", "", 200, `{"repository":"models/qwen","tag":"v1"}`},
		"state":                      {"GET", own, testUID, "two", "", 200, "{"},
		"no token":                   {"PUT", "", testUID, "two", good, 401, "ServiceAccount token"},
		"wrong token":                {"PUT", "guess", testUID, "two", good, 401, "ServiceAccount token"},
		"another account":            {"PUT", "models:default", testUID, "two", good, 403, "ServiceAccount default may not report"},
		"unused role account":        {"PUT", "models:" + roleAccount, testUID, "two", good, 403, "does not run with"},
		"foreign role account":       {"PUT", "evil:" + roleAccount, testUID, "two", good, 403, "namespace evil may not report"},
		"another packing":            {"PUT", "models:" + namePrefix + "other", testUID, "two", good, 403, "may not report"},
		"another namespace":          {"PUT", "evil:" + namePrefix + testUID, testUID, "two", good, 403, "namespace evil may not report"},
		"state of another namespace": {"GET", "evil:" + namePrefix + testUID, testUID, "two", "", 403, "namespace evil may not report"},
		"old attempt":                {"PUT", own, testUID, "one", good, 410, "another attempt"},
		"no attempt":                 {"PUT", own, testUID, "", good, 410, "another attempt"},
		"ended":                      {"PUT", "models:" + namePrefix + "other", "other", "two", good, 410, "has ended"},
		"too long":                   {"PUT", own, testUID, "two", `{"state":{"x":"` + strings.Repeat("A", maxReportBytes) + `"}}`, 413, "more than 2097152 bytes"},
		"long state":                 {"PUT", own, testUID, "two", `{"state":{"pack_` + hexA + `_x.json":"` + strings.Repeat("A", maxStateBytes*4/3+4) + `"}}`, 400, "are allowed"},
		"hostile state":              {"PUT", own, testUID, "two", `{"state":{"pack_..json":"e30="}}`, 400, "not a file of a packing's state"},
		"hostile digest":             {"PUT", own, testUID, "two", `{"digest":"latest"}`, 400, `digest "latest"`},
		"long error":                 {"PUT", own, testUID, "two", `{"fault":{"message":"` + strings.Repeat("A", maxErrorBytes+100) + `"}}`, 400, "error of more than"},
		"no report":                  {"PUT", own, testUID, "two", "hello", 400, "cannot be read"},
		"another method":             {"DELETE", own, testUID, "two", "", 405, ""},
		"API server down":            {"PUT", "down", testUID, "two", good, 503, "try again"},
	} {
		t.Run(name, func(t *testing.T) {
			client, handler := newTestServer(t)
			server := httptest.NewServer(handler)
			defer server.Close()
			status, answer := request(t, server.URL, tc.method, tc.token, tc.uid, tc.attempt, tc.body)
			if status != tc.status || !strings.Contains(answer, tc.want) {
				t.Errorf("%d %s, want %d %s", status, answer, tc.status, tc.want)
			}
			kept, err := client.CoreV1().ConfigMaps("shoal-system").Get(t.Context(), namePrefix+testUID, metav1.GetOptions{})
			if err != nil {
				t.Fatal(err)
			}
			if wrote := kept.Annotations[reportAnnotation] != "" || len(kept.BinaryData) > 0; wrote != (tc.status == 204) {
				t.Errorf("the ConfigMap is %+v", kept)
			}
			if tc.status != 204 {
				return
			}
			if status, answer := request(t, server.URL, "PUT", own, testUID, "two", good); status != http.StatusTooManyRequests {
				t.Errorf("the next report at once: %d %s", status, answer)
			}
			_, answer = request(t, server.URL, "GET", own, testUID, "two", "")
			if !strings.Contains(answer, `.json":"e30="`) {
				t.Errorf("the next Pod gets %s", answer)
			}
		})
	}
}

// slowBody is the body of a request that is never sent completely.
type slowBody struct{ asked, end chan struct{} }

func (b slowBody) Read([]byte) (int, error) {
	b.asked <- struct{}{}
	<-b.end
	return 0, io.ErrUnexpectedEOF
}

// TestReportServerSlowPods: Pods that send slowly block only their own namespace.
func TestReportServerSlowPods(t *testing.T) {
	client, handler := newTestServer(t)
	server := httptest.NewServer(handler)
	defer server.Close()
	// The client sends the body when the server begins to read it.
	transport := &http.Transport{ExpectContinueTimeout: time.Hour}
	defer transport.CloseIdleConnections()
	body := slowBody{make(chan struct{}), make(chan struct{})}
	var sent sync.WaitGroup
	defer sent.Wait()
	defer close(body.end)
	for i := range maxNamespaceRequests {
		uid := fmt.Sprint("slow-", i)
		if _, err := client.CoreV1().ConfigMaps("shoal-system").Create(t.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{
			Name: namePrefix + uid, Annotations: map[string]string{attemptAnnotation: "one", distributionAnnotation: "slow/" + uid},
		}}, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		req, err := http.NewRequestWithContext(wait.Context(t), http.MethodPut, server.URL+ReportsPath+uid+"?attempt=one", body)
		if err != nil {
			t.Fatal(err)
		}
		req.ContentLength = 100
		req.Header = http.Header{"Authorization": {"Bearer slow:" + namePrefix + uid}, "Expect": {"100-continue"}}
		sent.Go(func() {
			if resp, err := transport.RoundTrip(req); err == nil {
				resp.Body.Close()
			}
		})
		wait.Receive(t, "the server reads the body", body.asked)
	}
	for _, uid := range []string{"slow-0", "slow-more"} {
		if status, answer := request(t, server.URL, "PUT", "slow:"+namePrefix+uid, uid, "one", "{}"); status != http.StatusTooManyRequests {
			t.Errorf("%s: %d %s", uid, status, answer)
		}
	}
	if status, answer := request(t, server.URL, "PUT", "models:"+namePrefix+testUID, testUID, "two", "{}"); status != http.StatusNoContent {
		t.Errorf("another namespace: %d %s", status, answer)
	}
}

func request(t *testing.T, url, method, token, uid, attempt, body string) (status int, answer string) {
	t.Helper()
	req, err := http.NewRequestWithContext(wait.Context(t), method, url+ReportsPath+uid+"?attempt="+attempt, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(raw)
}
