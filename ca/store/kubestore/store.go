package kubestore

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"sync"
	"sync/atomic"
	"time"

	coordination "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/kube"
)

// Secret types. They identify the data layout, so that a later layout can be recognized.
const (
	documentType = "chancery/state-v1"
	recordsType  = "chancery/notes-v1"
)

const (
	// DefaultName is the default of Config.Name.
	DefaultName = "chancery-state"
	// MaxStatusRecord is the size limit of one status record. All records share one Secret of 1 MiB, so four replicas
	// always fit. The document is limited to 1 MiB after gzip.
	MaxStatusRecord = 256 << 10
	// callTimeout limits each call.
	callTimeout = 10 * time.Second
	// retries is how often client-go resends a request after a closed connection or throttling. With its default of 10,
	// every call during an outage would run into the timeout.
	retries = 1
)

// Config names the objects that hold the state and says how to reach their cluster.
type Config struct {
	// Namespace holds the Secrets and the Lease, and should hold nothing else. Required. Read access to its Secrets
	// reveals the document, but no private key without the sealing key. Write access allows rolling back or deleting
	// the document, but not forging it.
	Namespace string `json:"namespace"`
	// Name is the name of the document's Secret and of the Lease. The Secret with the replica status records has the
	// suffix -notes. Two authorities can share a namespace under different names. Default chancery-state.
	Name string `json:"name,omitempty"`
	// Kubeconfig is the kubeconfig file for reaching the API server. It must be trusted, because it can name credential
	// programs to run. Exactly one of `kubeconfig` and `inCluster` is required. Default none.
	Kubeconfig string `json:"kubeconfig,omitempty"`
	// InCluster reaches the API server with the service account of the server's pod, instead of a kubeconfig. Default
	// false.
	InCluster bool `json:"inCluster,omitempty"`
}

// Paths returns the fields that name files, so that the caller can make them absolute.
func (c *Config) Paths() []*string { return []*string{&c.Kubeconfig} }

var (
	namespaceForm = regexp.MustCompile(`^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$`) // a DNS label
	// nameForm matches DNS labels that are joined by dots, such as chancery-state.prod.
	nameForm = regexp.MustCompile(`^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$`)
)

// maxName leaves room for a suffix in an object's name.
const maxName = 240

// Check validates the config without contacting the API server.
func (c *Config) Check() error {
	switch {
	case !namespaceForm.MatchString(c.Namespace):
		return fmt.Errorf("namespace: %.80q is not a valid namespace name; use an existing namespace, such as chancery",
			c.Namespace)
	case c.Name != "" && (len(c.Name) > maxName || !nameForm.MatchString(c.Name)):
		return fmt.Errorf(
			"name: %.80q is not a valid Secret name; use at most %d characters of a-z and 0-9, with - and . "+
				"between them, such as %s", c.Name, maxName, DefaultName)
	case c.Kubeconfig == "" && !c.InCluster:
		return errors.New("neither kubeconfig nor inCluster is set; set one to reach the API server")
	case c.Kubeconfig != "" && c.InCluster:
		return errors.New("kubeconfig and inCluster are both set; set only one")
	}
	return nil
}

// Store is a store.Store. Except for Watch, no request to the API server outlives the call that made it.
type Store struct {
	namespace, name string
	core, coord     rest.Interface // the API groups of Secrets and of Leases
	scheme          *runtime.Scheme
	client          interface{ CloseIdleConnections() }
	log             *slog.Logger
	life            context.Context // canceled by Close
	cancel          context.CancelFunc

	packed   atomic.Int64            // the compressed size of the document, as last read or written
	written  atomic.Pointer[written] // the last document that this handle wrote
	reported atomic.Value            // a string: the resourceVersion that the document's watch reported last, if any

	mu   sync.Mutex // guards seen, never held over a request
	seen observed   // the Lease's last state, and since when it has had it
}

var _ store.Store = (*Store)(nil)

// Open opens a store whose objects all exist. A nil logger logs nothing.
func Open(ctx context.Context, c Config, log *slog.Logger) (*Store, error) {
	s, err := connect(c, log)
	if err != nil {
		return nil, err
	}
	if err := s.checkObjects(ctx); err != nil {
		s.Close()
		return nil, fmt.Errorf("opening the state in Kubernetes: %w", err)
	}
	return s, nil
}

// Create opens a store and creates any missing objects, empty. That requires permission to create Secrets and Leases.
func Create(ctx context.Context, c Config, log *slog.Logger) (*Store, error) {
	s, err := connect(c, log)
	if err != nil {
		return nil, err
	}
	err = s.makeMissing(ctx)
	if err == nil {
		err = s.checkObjects(ctx) // an existing Secret may have another type
	}
	if err != nil {
		s.Close()
		return nil, fmt.Errorf("creating the state in Kubernetes: %w", err)
	}
	return s, nil
}

// connect creates a client without contacting the API server.
func connect(c Config, log *slog.Logger) (*Store, error) {
	if err := c.Check(); err != nil {
		return nil, err
	}
	cfg, client, err := kube.Client(c.Kubeconfig)
	if err != nil {
		return nil, err
	}
	scheme := runtime.NewScheme()
	scheme.AddKnownTypes(corev1.SchemeGroupVersion, &corev1.Secret{})
	scheme.AddKnownTypes(coordination.SchemeGroupVersion, &coordination.Lease{})
	metav1.AddToGroupVersion(scheme, corev1.SchemeGroupVersion)
	metav1.AddToGroupVersion(scheme, coordination.SchemeGroupVersion)
	if err := metav1.AddMetaToScheme(scheme); err != nil {
		return nil, err
	}
	s := &Store{
		namespace: c.Namespace, name: cmp.Or(c.Name, DefaultName), scheme: scheme, client: client,
		log: cmp.Or(log, slog.New(slog.DiscardHandler)),
	}
	s.life, s.cancel = context.WithCancel(context.Background())
	s.core, err = kube.Group(cfg, client, scheme, corev1.SchemeGroupVersion)
	if err == nil {
		s.coord, err = kube.Group(cfg, client, scheme, coordination.SchemeGroupVersion)
	}
	if err != nil {
		return nil, fmt.Errorf("creating a client from kubeconfig %q: %w", c.Kubeconfig, err)
	}
	return s, nil
}

// checkObjects reads each object once, so that a missing one is reported at startup instead of at its first write.
func (s *Store) checkObjects(ctx context.Context) error {
	if _, _, err := s.Load(ctx); err != nil && !errors.Is(err, errEmpty) {
		return err
	}
	if _, err := s.StatusRecords(ctx); err != nil {
		return err
	}
	return s.do(ctx, "reading", s.leaseObject(), func(ctx context.Context) error {
		_, err := s.lease(ctx)
		return err
	})
}

func (s *Store) meta(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Name: name, Namespace: s.namespace, Labels: map[string]string{
		"app.kubernetes.io/managed-by": "chancery", "app.kubernetes.io/component": "authority-state",
	}}
}

func (s *Store) makeMissing(ctx context.Context) error {
	return errors.Join(
		s.makeOne(ctx, s.documentSecret(), &corev1.Secret{ObjectMeta: s.meta(s.name), Type: documentType}),
		s.makeOne(ctx, s.recordsSecret(), &corev1.Secret{ObjectMeta: s.meta(s.recordsName()), Type: recordsType}),
		s.makeOne(ctx, s.leaseObject(), &coordination.Lease{ObjectMeta: s.meta(s.name)}),
	)
}

// makeOne creates an object unless it exists. It reads first, so that opening existing objects needs no create
// permission.
func (s *Store) makeOne(ctx context.Context, o object, body runtime.Object) error {
	return s.do(ctx, "creating", o, func(ctx context.Context) error {
		err := s.get(ctx, o, body.DeepCopyObject())
		if !apierrors.IsNotFound(err) {
			return err
		}
		err = o.group.Post().Namespace(s.namespace).Resource(o.resource).Body(body).Do(ctx).Error()
		if apierrors.IsForbidden(err) {
			return fmt.Errorf(
				"%w; `chancery authority init` needs permission to create secrets and leases in namespace %s",
				err, s.namespace)
		} else if apierrors.IsAlreadyExists(err) {
			return nil
		}
		return err
	})
}

// Close implements store.Store. It leaves the objects unchanged; a held lease expires by itself.
func (s *Store) Close() error {
	s.cancel()
	s.client.CloseIdleConnections()
	return nil
}

// object is one of the store's objects.
type object struct {
	group          rest.Interface
	kind           string
	resource, name string
}

func (s *Store) documentSecret() object { return object{s.core, "Secret", "secrets", s.name} }
func (s *Store) recordsSecret() object  { return object{s.core, "Secret", "secrets", s.recordsName()} }
func (s *Store) leaseObject() object    { return object{s.coord, "Lease", "leases", s.name} }
func (s *Store) recordsName() string    { return s.name + "-notes" }

// do runs a call on one object, with a timeout and until Close, and names the object in errors.
func (s *Store) do(ctx context.Context, doing string, o object, call func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	defer context.AfterFunc(s.life, cancel)()
	err := ctx.Err()
	if err == nil && s.life.Err() == nil {
		err = call(ctx)
	}
	// ErrMissing and ErrConflict are definite results. Otherwise report a Close or a canceled context as the cause.
	switch {
	case errors.Is(err, store.ErrMissing), errors.Is(err, store.ErrConflict):
	case s.life.Err() != nil:
		err = store.ErrClosed
	case err != nil && ctx.Err() != nil && !errors.Is(err, ctx.Err()):
		err = fmt.Errorf("%w (%w)", ctx.Err(), err)
	}
	if err != nil {
		return fmt.Errorf("%s %s %s/%s: %w", doing, o.kind, s.namespace, o.name, err)
	}
	return nil
}

func (s *Store) get(ctx context.Context, o object, into runtime.Object) error {
	return s.hint(s.request(o.group.Get(), o).Do(ctx).Into(into))
}

// patch applies a JSON merge patch (RFC 7396). If the patch has metadata.resourceVersion, any other version is a
// conflict.
func (s *Store) patch(ctx context.Context, o object, patch any) error {
	_, err := s.patched(ctx, o, patch)
	return err
}

// patched is patch with the response, which repeats the object.
func (s *Store) patched(ctx context.Context, o object, patch any) (rest.Result, error) {
	body, err := json.Marshal(patch)
	if err != nil {
		return rest.Result{}, err
	}
	result := s.request(o.group.Patch(types.MergePatchType), o).Body(body).Do(ctx)
	return result, s.hint(result.Error())
}

// version is a patch's precondition.
type version struct {
	ResourceVersion string `json:"resourceVersion"`
}

// hint adds a remedy to known errors.
func (s *Store) hint(err error) error {
	switch {
	case apierrors.IsForbidden(err):
		return fmt.Errorf(
			"%w; the service account needs permission to get, watch and patch secrets %s and %s and lease %s in "+
				"namespace %s, as in deploy/kubernetes/rbac.yaml",
			err, s.name, s.recordsName(), s.name, s.namespace)
	case apierrors.IsNotFound(err):
		return fmt.Errorf("%w; create it with `chancery authority init` (the server never creates it)", err)
	}
	return err
}

// Limits of the delay before a write is retried after a conflict.
const (
	retryFirst = 10 * time.Millisecond
	retryMost  = time.Second
)

// retryConflicts repeats an attempt for as long as it fails with a conflict.
func retryConflicts(ctx context.Context, attempt func() error) error {
	for n := 0; ; n++ {
		if err := attempt(); !apierrors.IsConflict(err) || !pause(ctx, n) {
			return err
		}
	}
}

// pause waits before the n-th retry, with jitter. It returns false if ctx is canceled.
func pause(ctx context.Context, n int) bool {
	retry := backoff.Backoff{Initial: retryFirst, Max: retryMost, Jitter: 0.5}
	return clock.Sleep(ctx, retry.Delay(n))
}
