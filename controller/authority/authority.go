// Package authority issues certificates to the components of Shoal in a cluster, so that cert-manager is not needed.
//
//	Pod ──signing request and ServiceAccount token──▶ Authority.ServeHTTP ──▶ certificate for the role of the ServiceAccount,
//	                                                                          the node of the Pod, and this cluster
//
// Peers also get the zone of their node and the keys of the gossip here (ServeSettings).
//
// The Secret shoal-ca has the keys. The ConfigMap shoal-ca has the certificates of the trusted authorities, and is
// mounted by the Pods. The authority can be replaced without an interruption (see step).
package authority

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"github.com/shoal-project/shoal/controller/internal/podtoken"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/retry"
)

const (
	// Name is the name of the Secret with the keys, and of the ConfigMap with the trusted authorities.
	Name = "shoal-ca"
	// TrustKey is the key of the ConfigMap.
	TrustKey = "ca.crt"
	// ReplaceAnnotation on the Secret, with any value, requests a new authority. It is removed when the replacement
	// starts.
	ReplaceAnnotation = "shoal.dev/replace"
)

// Config configures an Authority. SharedCA and Life are optional.
type Config struct {
	Client kubernetes.Interface
	// Namespace is the namespace of Shoal. It has the Secret, the ConfigMap, and the Pods that get certificates.
	Namespace string
	// Cluster is the name of this cluster. Each certificate contains it.
	Cluster string
	// SharedCA names a Secret of the type kubernetes.io/tls with a common authority for several clusters that share a
	// tracker. If it is empty, this cluster has its own authority.
	SharedCA string
	// Life is the lifetime of certificates. Default: a day. Components renew them early enough to survive a nine-hour
	// outage of the controller.
	Life time.Duration
	Log  *slog.Logger
}

// MinLife is the minimum lifetime of certificates. A change to a mounted ConfigMap may take a minute to reach a Pod.
const MinLife = 2 * time.Minute

// Authority is the certificate authority of a cluster. Run manages its keys.
type Authority struct {
	cfg         Config
	tokens      podtoken.Reviewer
	current     atomic.Pointer[state]
	firstUpdate sync.Once
	ready       chan struct{} // closed when current is set
}

// New returns an Authority. It has no keys until Run has read or created them.
func New(cfg Config) (*Authority, error) {
	if cfg.Life == 0 {
		cfg.Life = 24 * time.Hour
	}
	if cfg.Life < MinLife {
		return nil, fmt.Errorf("certificates that are valid for %v: want at least %v", cfg.Life, MinLife)
	}
	return &Authority{cfg: cfg, tokens: podtoken.Reviewer{Tokens: cfg.Client.AuthenticationV1().TokenReviews()}, ready: make(chan struct{})}, nil
}

// Trusted returns the certificates of the trusted authorities in PEM.
func (a *Authority) Trusted() ([]byte, error) {
	s := a.current.Load()
	if s == nil {
		return nil, errors.New("the certificate authority is not ready yet")
	}
	return s.trusted(), nil
}

// WaitReady returns when Run has read or created the keys.
func (a *Authority) WaitReady(ctx context.Context) error {
	select {
	case <-a.ready:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// SignOwn signs the controller's own certificate. It has the type of certs.Renewer.Request. Call it after WaitReady.
func (a *Authority) SignOwn(_ context.Context, csr []byte) ([]byte, error) {
	_, request, err := certs.ParseRequest(csr)
	if err != nil {
		return nil, err
	}
	return a.current.Load().signer.Sign(certs.Identity{Role: certs.Controller, Cluster: a.cfg.Cluster}, request.PublicKey, a.cfg.Life)
}

// watchedObject is a single object that a watch keeps up to date.
type watchedObject struct {
	store cache.Store
	run   func(ctx context.Context)
	ready func() bool
}

// Run manages the Secret and the ConfigMap until ctx ends. Several controllers may run it at the same time.
func (a *Authority) Run(ctx context.Context) error {
	changed := make(chan struct{}, 1)
	notify := func() { concurrent.Wake(changed) }
	secret, config := a.watchObject("secrets", Name, &corev1.Secret{}, notify), a.watchObject("configmaps", Name, &corev1.ConfigMap{}, notify)
	all := []watchedObject{secret, config}
	var shared *watchedObject
	if a.cfg.SharedCA != "" {
		w := a.watchObject("secrets", a.cfg.SharedCA, &corev1.Secret{}, notify)
		shared, all = &w, append(all, w)
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	for _, w := range all {
		running.Go(func() { w.run(ctx) })
	}
	for _, w := range all {
		if !cache.WaitForCacheSync(ctx.Done(), w.ready) {
			return nil
		}
	}
	patience := retry.Policy{Base: 200 * time.Millisecond, Max: 30 * time.Second}
	for try := 0; ; {
		next, err := a.update(ctx, secret, config, shared)
		pause := time.Until(next)
		if err != nil && ctx.Err() == nil {
			pause = patience.Pause(try)
			try++
			if !apierrors.IsConflict(err) && !apierrors.IsAlreadyExists(err) { // otherwise another controller has done the same
				a.cfg.Log.Warn("cannot update the certificate authority", "error", err)
			}
		} else {
			try = 0
		}
		alive := concurrent.Sleep(ctx, pause, changed)
		if !alive {
			return nil
		}
	}
}

func (a *Authority) watchObject(resource, name string, kind runtime.Object, notify func()) watchedObject {
	from := cache.NewListWatchFromClient(a.cfg.Client.CoreV1().RESTClient(), resource, a.cfg.Namespace, fields.OneTermEqualSelector("metadata.name", name))
	store, informer := cache.NewInformerWithOptions(cache.InformerOptions{ListerWatcher: from, ObjectType: kind, Handler: cache.ResourceEventHandlerFuncs{
		AddFunc: func(any) { notify() }, UpdateFunc: func(any, any) { notify() }, DeleteFunc: func(any) { notify() },
	}})
	return watchedObject{store, informer.RunWithContext, informer.HasSynced}
}

// update does the next step of a replacement if it is due. next is when to call update again.
func (a *Authority) update(ctx context.Context, secret, config watchedObject, shared *watchedObject) (next time.Time, err error) {
	var given *certs.Authority
	if shared != nil {
		given, err = readSharedCA(*shared, a.cfg)
		if err != nil {
			return next, err
		}
	}
	kept, _ := singleObject(secret.store).(*corev1.Secret)
	if kept == nil {
		return next, a.createSecret(ctx, given)
	}
	s, err := parseState(kept.Data)
	if err != nil {
		return next, fmt.Errorf("the Secret %s/%s: %w (if you delete it, a new one is created, and connections fail until all Pods have new certificates)", kept.Namespace, kept.Name, err)
	}
	now := time.Now()
	if given != nil && hasExpired(given, now) {
		a.cfg.Log.Warn("the shared certificate authority has expired: put a new one into its Secret",
			"secret", a.cfg.SharedCA, "expired", given.Expiry())
	}
	_, replace := kept.Annotations[ReplaceAnnotation]
	what, next := s.dueStep(now, a.cfg.Life, given, replace)
	if what == announce && given == nil {
		given, err = certs.NewAuthority()
		if err != nil {
			return next, err
		}
	}
	s = s.afterStep(what, now, given)
	// Trust first: no component may get a certificate of an authority that others do not trust yet.
	if err := a.writeTrusted(ctx, config, s.trusted()); err != nil {
		return next, err
	}
	if what != stay {
		kept = kept.DeepCopy()
		kept.Data, err = s.data()
		if err != nil {
			return next, err
		}
		if what == announce { // a request during a replacement waits until that one has ended
			delete(kept.Annotations, ReplaceAnnotation)
		}
		if _, err := a.cfg.Client.CoreV1().Secrets(a.cfg.Namespace).Update(ctx, kept, metav1.UpdateOptions{}); err != nil {
			return next, err
		}
		a.cfg.Log.Info("the certificate authority has changed", "step", string(what))
		next = now.Add(stepPause(a.cfg.Life))
	}
	a.current.Store(&s)
	a.firstUpdate.Do(func() { close(a.ready) })
	return next, nil
}

// createSecret creates the Secret of a new installation.
func (a *Authority) createSecret(ctx context.Context, signer *certs.Authority) error {
	var err error
	if signer == nil {
		signer, err = certs.NewAuthority()
		if err != nil {
			return err
		}
	}
	data, err := state{signer: signer}.data()
	if err != nil {
		return err
	}
	secret := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: Name, Namespace: a.cfg.Namespace}, Type: corev1.SecretTypeTLS, Data: data}
	_, err = a.cfg.Client.CoreV1().Secrets(a.cfg.Namespace).Create(ctx, secret, metav1.CreateOptions{})
	return err // the event of the new Secret causes the next update
}

// writeTrusted writes the trusted authorities into the ConfigMap, unless it is already up to date.
func (a *Authority) writeTrusted(ctx context.Context, config watchedObject, trusted []byte) error {
	maps := a.cfg.Client.CoreV1().ConfigMaps(a.cfg.Namespace)
	there, _ := singleObject(config.store).(*corev1.ConfigMap)
	if there == nil {
		_, err := maps.Create(ctx, &corev1.ConfigMap{
			ObjectMeta: metav1.ObjectMeta{Name: Name, Namespace: a.cfg.Namespace}, Data: map[string]string{TrustKey: string(trusted)},
		}, metav1.CreateOptions{})
		return err
	}
	if there.Data[TrustKey] == string(trusted) {
		return nil
	}
	there = there.DeepCopy()
	there.Data = map[string]string{TrustKey: string(trusted)}
	_, err := maps.Update(ctx, there, metav1.UpdateOptions{})
	return err
}

// readSharedCA reads the authority in the Secret that the user has created.
func readSharedCA(w watchedObject, cfg Config) (*certs.Authority, error) {
	secret, _ := singleObject(w.store).(*corev1.Secret)
	if secret == nil {
		return nil, fmt.Errorf("there is no Secret %s/%s: create it with `kubectl -n %s create secret tls %s --cert ca.crt --key ca.key`", cfg.Namespace, cfg.SharedCA, cfg.Namespace, cfg.SharedCA)
	}
	shared, err := certs.ParseAuthority(secret.Data[corev1.TLSCertKey], secret.Data[corev1.TLSPrivateKeyKey])
	if err != nil {
		return nil, fmt.Errorf("the Secret %s/%s: %w", cfg.Namespace, cfg.SharedCA, err)
	}
	return shared, nil
}

// singleObject returns the object in a store, nil if the store is empty.
func singleObject(store cache.Store) any {
	for _, o := range store.List() {
		return o
	}
	return nil
}
