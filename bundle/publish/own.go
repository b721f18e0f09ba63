package publish

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
	"github.com/chancery-project/chancery/trust/pki"
)

const managerPrefix = "chancery-"

func defaultManager(td trust.Domain) string { return fmt.Sprintf("%.128s", managerPrefix+td.String()) }

// SetCA lets the publishers recognize the objects that the CA wrote under another trust domain, and the ConfigMap that
// kubectl chancery reads in the cluster of kubernetesAdmins. Call it before Open. admins may be nil.
func (p *Settings) SetCA(doc func() *document.Document, admins *clusters.Config) {
	p.admins = admins
	if !p.domain.IsZero() {
		p.isFormer = func(manager string, data map[string]string) bool { return wrote(doc(), p.domain, manager, data) }
	}
}

// wrote reports whether this CA wrote an object under the default manager of another trust domain. The manager's name
// is no proof: another CA may have a trust domain that this one has left, and a restore may have lost a former trust
// domain. So the object's pin decides or, without one, the name together with the object's roots.
func wrote(doc *document.Document, td trust.Domain, manager string, data map[string]string) bool {
	state := doc.Of(td)
	if pin := data[endorsement.PinFile("roots.pem")]; pin != "" && state.BundleKey != nil {
		pins := append(state.History().Pins(), trust.KeyFingerprint(state.BundleKey.Public))
		return strings.HasPrefix(manager, managerPrefix) && slices.Contains(pins, pin)
	}
	names := doc.Names(td)
	others := slices.DeleteFunc(slices.Clone(names), func(d trust.Domain) bool { return defaultManager(d) == manager })
	if len(others) == len(names) {
		return false
	}
	isOwn := func(root *x509.Certificate) bool {
		id := pki.ID(root)
		added := slices.ContainsFunc(state.Past, func(r document.PastRotation) bool { return r.ToRoot == id })
		// Past keeps only the latest rotations. But only a migration puts the root of one trust domain under the
		// manager of another.
		migrated := slices.ContainsFunc(others, func(d trust.Domain) bool {
			return len(root.URIs) == 1 && root.URIs[0].String() == d.URI()
		})
		return state.Authorities.Get(document.KindRoot, id) != nil || added || migrated
	}
	for _, value := range data {
		if roots, _ := trust.ParseCertificates([]byte(value)); slices.ContainsFunc(roots, isOwn) {
			return true
		}
	}
	return false
}

// ownNamespaces returns the namespaces of a cluster in which node agents and kubectl chancery read the roots.
func (p *Settings) ownNamespaces(cluster clusters.Config) (all []string) {
	for _, agent := range cluster.NodeAgents {
		if namespace, account, _ := strings.Cut(agent, "/"); account != "ztunnel" { // it reads Istio's ConfigMap
			all = append(all, namespace)
		}
	}
	if p.admins == nil || p.admins.Name != cluster.Name {
		return all
	}
	var own []byte
	if cluster.InCluster {
		own, _ = os.ReadFile("/var/run/secrets/kubernetes.io/serviceaccount/namespace")
	}
	return append(all, cmp.Or(string(own), "chancery")) // the command's default
}
