package cabundle

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/certmanager"
	"github.com/chancery-project/chancery/trust/pki"
)

const (
	// maxAttempts limits the attempts to change an object that others keep changing.
	maxAttempts = 10
	// readTimeout allows for the list of all CRDs of a large cluster.
	readTimeout = 2 * time.Minute
)

// Read returns a cluster's caBundles and Certificates.
func Read(ctx context.Context, config *rest.Config) (*certmanager.Snapshot, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	config = rest.CopyConfig(config)
	config.Timeout = 0 // it would end the watches
	httpClient, err := rest.HTTPClientFor(config)
	if err != nil {
		return nil, err
	}
	api, err := kube.NewAPI(config, httpClient)
	if err != nil {
		return nil, err
	}
	return certmanager.Read(ctx, api)
}

// Result is the outcome for one unwanted root in one caBundle. Its JSON is the output of `trust prune-bundles`.
type Result struct {
	Bundle string `json:"bundle"`
	Root   string `json:"root"`
	Stolen bool   `json:"stolen"`
	// Kept says why the root stays. It is empty if the root is removed, or would be without a dry run.
	Kept string `json:"kept,omitempty"`
	// Secret is the Secret from which cainjector adds the root again. Unless Certain is set, it only may, because that
	// Secret's contents are not known.
	Secret  string `json:"returnsFromSecret,omitempty"`
	Certain bool   `json:"returns,omitempty"`
}

// Pruner removes unwanted roots.
type Pruner struct {
	History History
	Client  rest.Interface // with the admin's credentials
	DryRun  bool
}

// Prune removes the unwanted roots from the caBundles of a snapshot. It continues after an object that it cannot
// change, and gives the error as the reason for which that object's roots are kept.
func (p Pruner) Prune(ctx context.Context, bundles []*certmanager.Bundle) (all []Result) {
	done := map[[2]string]bool{}
	for _, b := range bundles {
		stolen, retired := p.History.Unwanted(b)
		if key := [2]string{b.Kind, b.Name}; len(stolen)+len(retired) > 0 && !done[key] {
			done[key] = true
			all = append(all, p.pruneObject(ctx, b)...)
		}
	}
	return all
}

// pruneObject prunes all caBundles of the object that has b. Each attempt reads the object again, and its patch applies
// only to that version, so no other writer's change is lost.
func (p Pruner) pruneObject(ctx context.Context, b *certmanager.Bundle) []Result {
	kind := collect.Find(kube.CallerKinds, func(k *kube.Kind) bool { return k.Kind == b.Kind })
	path := []string{"/apis", kind.Group, "v1", kind.Resource, b.Name}
	_, results := p.plan(b, nil) // in case the object cannot be read
	for attempt := 1; ; attempt++ {
		var object kube.Caller
		read := p.Client.Get().AbsPath(path...).Do(ctx)
		err := read.Error() // unlike that of Raw, it has the API server's message
		if err == nil {
			data, _ := read.Raw()
			err = json.Unmarshal(data, &object)
		}
		if err == nil {
			var patch []byte
			if patch, results = p.patchOf(&object, b); patch != nil && !p.DryRun {
				err = p.Client.Patch(types.JSONPatchType).AbsPath(path...).Body(patch).Do(ctx).Error()
			}
		}
		switch {
		case err == nil:
			return results
		case apierrors.IsNotFound(err):
			return nil
		case !apierrors.IsConflict(err) || attempt == maxAttempts:
			for i := range results {
				results[i].Kept = cmp.Or(results[i].Kept, "the object could not be changed: "+err.Error())
			}
			return results
		}
	}
}

// patchOf returns the JSON patch for an object, or nil if nothing is to be removed. All its caBundles are injected from
// the same source as like.
func (p Pruner) patchOf(object *kube.Caller, like *certmanager.Bundle) (patch []byte, all []Result) {
	replace := func(path string, value any) map[string]any {
		return map[string]any{"op": "replace", "path": path, "value": value}
	}
	operations := []map[string]any{replace("/metadata/resourceVersion", object.ResourceVersion)}
	for _, callee := range object.Callees() {
		b := *like
		b.Webhook = callee.Webhook
		_, b.Roots = without(callee.CABundle, nil)
		pruned, results := p.plan(&b, callee.CABundle)
		all = append(all, results...)
		if !bytes.Equal(pruned, callee.CABundle) {
			operations = append(operations, replace(callee.Path, pruned))
		}
	}
	if len(operations) > 1 {
		patch, _ = json.Marshal(operations) // strings and bytes always encode
	}
	return patch, all
}

// plan decides on each unwanted root of a caBundle, and returns the bundle's text without those that are removed.
func (p Pruner) plan(b *certmanager.Bundle, text []byte) (pruned []byte, all []Result) {
	stolen, retired := p.History.Unwanted(b)
	var removed []string
	for _, id := range slices.Concat(stolen, retired) {
		r := Result{Bundle: Name(b), Root: id, Stolen: slices.Contains(stolen, id)}
		remains := func(c *x509.Certificate) bool { return pki.ID(c) != id && !slices.Contains(removed, pki.ID(c)) }
		switch {
		case slices.Contains(p.History.Trusted, id):
			r.Kept = "the CA still trusts it; run this again once the rotation has retired it"
		case !slices.ContainsFunc(b.Roots, remains):
			// Without a caBundle, the API server would trust the public roots of its host instead.
			r.Kept = "it is the last certificate of the caBundle; add the current roots first, or delete the object"
		case !r.Stolen && p.History.Strands(b.Source):
			r.Kept = fmt.Sprintf("Certificate %s has no certificate under a current root; renew it first", b.Source.Key())
		default:
			removed = append(removed, id)
			r.Secret, r.Certain = returnsFrom(b, id)
		}
		all = append(all, r)
	}
	pruned, _ = without(text, removed)
	return pruned, all
}

// returnsFrom names the Secret from which cainjector would add a root to a caBundle again, or returns "".
func returnsFrom(b *certmanager.Bundle, root string) (secret string, certain bool) {
	c := b.Source
	switch {
	case c != nil && c.Secret != nil:
		if !slices.ContainsFunc(c.Secret.Roots, func(x *x509.Certificate) bool { return pki.ID(x) == root }) {
			return "", false
		}
		return c.Namespace + "/" + c.SecretName, true
	case c != nil:
		return c.Namespace + "/" + c.SecretName, false
	case b.FromSecret == "" && b.FromCertificate != "":
		return "of Certificate " + b.FromCertificate, false
	}
	return b.FromSecret, false
}

// without returns PEM text without the certificates that have these IDs, and the certificates that are left. All other
// bytes stay as they are.
func without(text []byte, ids []string) (out []byte, left []*x509.Certificate) {
	for {
		block, rest := pem.Decode(text)
		if block == nil {
			return append(out, text...), left
		}
		part := text[:len(text)-len(rest)]
		text = rest
		switch c, err := x509.ParseCertificate(block.Bytes); {
		case err != nil || block.Type != "CERTIFICATE": // the API server skips it too
		case slices.Contains(ids, pki.ID(c)):
			part = part[:bytes.LastIndex(part, []byte("-----BEGIN"))]
		default:
			left = append(left, c)
		}
		out = append(out, part...)
	}
}
