package publish

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	certificatesv1beta1 "k8s.io/api/certificates/v1beta1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube"
)

const trustBundles = "clustertrustbundles"

// bundles publishes the two ClusterTrustBundles. In this file, a version is Live or Canary.
type bundles struct {
	p      *Writer
	client rest.Interface
	served schema.GroupVersion // the API version that the cluster has

	mu       sync.Mutex        // guards the rest
	found    map[string]*found // by version
	events   map[string]int    // how often the watch has set found, by version
	watches  []*kube.Watch
	err      error
	contests map[string]*contest // by version
	wake     chan struct{}
}

// found is a ClusterTrustBundle as the watch has reported it.
type found struct {
	TrustBundleState
	label, signer string
	ownership
	edited bool // another writer has changed the published roots
}

func newBundles(p *Writer) *bundles {
	return &bundles{
		p: p, found: map[string]*found{}, events: map[string]int{}, contests: map[string]*contest{Live: {}, Canary: {}},
		wake: make(chan struct{}, 1),
		err:  fmt.Errorf("%s: %w", trustBundles, kube.ErrNotListed),
	}
}

// run publishes until ctx is canceled.
func (b *bundles) run(ctx context.Context) {
	var watching sync.WaitGroup
	defer watching.Wait()
	startWatches := func() {
		for _, version := range []string{Live, Canary} {
			w := b.watch(version)
			b.mu.Lock()
			b.watches = append(b.watches, w)
			b.mu.Unlock()
			watching.Go(func() { w.Run(ctx) })
		}
	}
	connected := false
	loop := task.Loop{Every: time.Second, Wake: b.wake, Spacing: 50 * time.Millisecond, Retry: retry}
	loop.Run(ctx, func(ctx context.Context) (err error) {
		defer func() { b.fail(err) }()
		if !connected {
			if err := b.connect(ctx); err != nil {
				return err
			}
			connected = true
			startWatches()
		}
		return b.step(ctx)
	})
}

func (b *bundles) fail(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err != nil && b.err == nil {
		b.p.config.Logger.Warn("publishing ClusterTrustBundles failed; retrying", "reason", err.Error())
	}
	b.err = err
}

// connect finds out which version of the API there is.
func (b *bundles) connect(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	versions := []schema.GroupVersion{certificatesv1.SchemeGroupVersion, certificatesv1beta1.SchemeGroupVersion}
	for _, gv := range versions {
		raw, err := b.p.core.Get().AbsPath("/apis/"+gv.String()).SetHeader("Accept", "application/json").Do(ctx).Raw()
		if apierrors.IsNotFound(err) {
			continue
		}
		var list metav1.APIResourceList
		if err == nil {
			err = json.Unmarshal(raw, &list)
		}
		if err != nil {
			return fmt.Errorf("discovering the resources of %s: %w", gv, err)
		}
		if slices.ContainsFunc(list.APIResources, func(r metav1.APIResource) bool { return r.Name == trustBundles }) {
			b.served = gv
			b.client, err = kube.Group(b.p.config.REST, b.p.config.HTTP, b.p.scheme, gv)
			return err
		}
	}
	return errors.New("the API server does not serve ClusterTrustBundles v1 (Kubernetes 1.37) or v1beta1; " +
		"enable them (feature gate ClusterTrustBundle and " +
		"--runtime-config=certificates.k8s.io/v1beta1/clustertrustbundles=true), or remove " +
		"publishing.clusterTrustBundle")
}

func (b *bundles) watch(version string) *kube.Watch {
	set := func(f *found) {
		b.mu.Lock()
		b.found[version] = f
		b.events[version]++
		b.mu.Unlock()
		notify.Wake(b.wake)
	}
	w := &kube.Watch{
		Client: b.client, Scheme: b.p.scheme, Resource: trustBundles,
		Fields: "metadata.name=" + BundleName(b.p.config.Signer, version), Logger: b.p.config.Logger,
		Object: &certificatesv1.ClusterTrustBundle{},
		List:   func() runtime.Object { return &certificatesv1.ClusterTrustBundleList{} },
		Put:    func(o runtime.Object) { set(b.read(o)) }, Drop: func(runtime.Object) { set(nil) },
		// In one step, because a bundle that looks missing is created at once, without the canary's lead.
		Replace: func(all []runtime.Object) {
			var f *found
			for _, o := range all {
				f = b.read(o)
			}
			set(f)
		}, Hint: b.hint,
	}
	if b.served == certificatesv1beta1.SchemeGroupVersion {
		w.Object = &certificatesv1beta1.ClusterTrustBundle{}
		w.List = func() runtime.Object { return &certificatesv1beta1.ClusterTrustBundleList{} }
	}
	return w
}

// read converts a ClusterTrustBundle of either API version.
func (b *bundles) read(o runtime.Object) *found {
	var m *metav1.ObjectMeta
	f := new(found)
	switch x := o.(type) {
	case *certificatesv1.ClusterTrustBundle:
		m = &x.ObjectMeta
		f.Roots = x.Spec.TrustBundle
		f.signer = x.Spec.SignerName
	case *certificatesv1beta1.ClusterTrustBundle:
		m = &x.ObjectMeta
		f.Roots = x.Spec.TrustBundle
		f.signer = x.Spec.SignerName
	default:
		return f
	}
	f.label = m.Labels[VersionLabel]
	f.Since, _ = time.Parse(time.RFC3339, m.Annotations[SinceAnnotation]) // zero: not known
	const roots = "f:spec\x00f:trustBundle"
	data := map[string]string{"trustBundle": f.Roots}
	f.ownership = b.p.owners(m.ManagedFields, data, roots, "f:metadata\x00f:labels\x00f:"+VersionLabel,
		"f:metadata\x00f:annotations\x00f:"+SinceAnnotation)
	if of := b.p.owners(m.ManagedFields, data, roots); f.ours && of.other != "" && len(of.former) == 0 {
		f.edited = !manages(m.ManagedFields, b.p.config.Manager, roots)
	}
	return f
}

// step makes the writes that NextStep finds due. It also rewrites a bundle that lacks its label, or that a former
// manager still owns.
func (b *bundles) step(ctx context.Context) error {
	want := b.p.want.Load()
	if want == nil {
		return errors.New("no roots to publish")
	}
	b.mu.Lock()
	for _, w := range b.watches {
		if err := w.Err(); err != nil {
			b.mu.Unlock()
			return err
		}
	}
	live := b.get(Live)
	canary := b.get(Canary)
	b.mu.Unlock()
	now := time.Now()
	next := NextStep(live.TrustBundleState, canary.TrustBundleState, want.Roots, b.p.config.Lead, now)
	var errs []error
	if next.Canary || canary.label != Canary || canary.unclaimed() {
		if !next.Canary {
			next.Since = canary.Since
		}
		errs = append(errs, b.write(ctx, Canary, want.Roots, canary,
			map[string]string{SinceAnnotation: next.Since.Format(time.RFC3339)}))
	}
	switch {
	case next.Live, live.edited && live.Roots != want.Roots: // edited roots do not wait for the canary
		errs = append(errs, b.write(ctx, Live, want.Roots, live, nil))
	case live.label != Live && live.Roots != "", live.unclaimed():
		errs = append(errs, b.write(ctx, Live, live.Roots, live, nil))
	}
	return errors.Join(errs...)
}

// get returns a bundle, or the zero value if it does not exist. Caller holds mu.
func (b *bundles) get(version string) found {
	if f := b.found[version]; f != nil {
		return *f
	}
	return found{}
}

// write applies roots to one bundle, unless that is left to another manager. have is the bundle's present state.
func (b *bundles) write(ctx context.Context, version, roots string, have found, annotations map[string]string) error {
	name := BundleName(b.p.config.Signer, version)
	c := b.contests[version]
	now := time.Now()
	if now.Before(c.until) && have.other != "" {
		return fmt.Errorf("ClusterTrustBundle %s is left to %s until %s", name, c.held, text.Time(c.until))
	}
	force, err := c.force(name, have.ownership, b.p.config.Force, now)
	if err != nil {
		return fmt.Errorf("ClusterTrustBundle %s: %w", name, err)
	}
	o := applied{
		APIVersion: b.served.String(), Kind: "ClusterTrustBundle", Spec: &bundleSpec{b.p.config.Signer, roots},
		Metadata: metadata{Name: name, Labels: map[string]string{VersionLabel: version}, Annotations: annotations},
	}
	b.mu.Lock()
	events := b.events[version]
	b.mu.Unlock()
	if err := b.p.apply(ctx, b.client, trustBundles, b.p.config.Manager, o, force); err != nil {
		return fmt.Errorf("writing ClusterTrustBundle %s: %w", name, b.hint(err))
	}
	if force && have.other != "" && !have.unclaimed() {
		b.p.config.Logger.Warn("restored a modified ClusterTrustBundle", "name", name, "by", have.other)
	}
	b.p.config.Logger.Info("roots published", "cluster_trust_bundle", name)
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.events[version] != events { // perhaps a change after ours, which the watch will not repeat
		return nil
	}
	f := &found{TrustBundleState: TrustBundleState{Roots: roots}, label: version}
	f.ownership = ownership{ours: true, former: have.former}
	f.Since, _ = time.Parse(time.RFC3339, annotations[SinceAnnotation])
	b.found[version] = f
	return nil
}

// hint adds the missing permissions or setting to an error.
func (b *bundles) hint(err error) error {
	switch {
	case apierrors.IsForbidden(err):
		return fmt.Errorf(
			"%w; the service account needs permission to list, watch, create and patch clustertrustbundles %s and "+
				"%s, and to attest signers %s, all in certificates.k8s.io, as in "+
				"deploy/kubernetes/publishing/rbac.yaml",
			err, BundleName(b.p.config.Signer, Live), BundleName(b.p.config.Signer, Canary), b.p.config.Signer)
	case apierrors.IsConflict(err):
		return fmt.Errorf(
			"%w; another field manager owns it: remove it from that manager, choose another signerName, or set "+
				"publishing.force", err)
	}
	return err
}

// countCurrent returns how many of the two bundles have the wanted roots.
func (b *bundles) countCurrent(want Contents) (n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, version := range []string{Live, Canary} {
		if b.get(version).Roots == want.Roots {
			n++
		}
	}
	return n
}

func (b *bundles) unpublished(want Contents) []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	if live := b.get(Live); live.Roots != want.Roots {
		return []string{fmt.Sprintf("ClusterTrustBundle %s does not have the new roots yet",
			BundleName(b.p.config.Signer, Live))}
	}
	return nil
}

func (b *bundles) failure() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if want := b.p.want.Load(); b.err != nil && want != nil && b.get(Live).Roots != want.Roots {
		return fmt.Errorf("the live ClusterTrustBundle holds the gate readers: %w", b.err)
	}
	return b.err
}
