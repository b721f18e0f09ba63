package certmanager

import (
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/kube"
)

// ownWebhook is the name of cert-manager's admission webhook in every installation.
const ownWebhook = "webhook.cert-manager.io"

// callerRecord has the caBundles of one object.
type callerRecord struct {
	name    string
	bundles []Bundle
}

func (p *parser) caller(kind string, in runtime.Object) callerRecord {
	o := in.(*kube.Caller)
	r := callerRecord{name: o.Name}
	for _, callee := range o.Callees() {
		b := Bundle{
			Kind: kind, Name: o.Name, Webhook: callee.Webhook, Path: callee.Path, Host: callee.Host,
			Roots:           p.certificates(callee.CABundle),
			FromCertificate: printable(o.Annotations[group+"/inject-ca-from"]),
			FromSecret:      printable(o.Annotations[group+"/inject-ca-from-secret"]),
		}
		if len(b.Roots) > 0 || b.FromCertificate != "" || b.FromSecret != "" {
			r.bundles = append(r.bundles, b)
		}
	}
	return r
}

// link sets the Source of each bundle. If an object has both annotations, cainjector takes the Secret.
func link(bundles []*Bundle, certificates []*Certificate) {
	byName := make(map[string]*Certificate, len(certificates))
	bySecret := make(map[string]*Certificate, len(certificates))
	for _, c := range certificates {
		byName[c.Key()] = c
		bySecret[c.Namespace+"/"+c.SecretName] = c
	}
	for _, b := range bundles {
		b.Source = byName[b.FromCertificate]
		if b.FromSecret != "" {
			b.Source = bySecret[b.FromSecret]
		}
	}
}
