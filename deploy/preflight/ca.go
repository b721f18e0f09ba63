package preflight

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/kube/names"
)

// ca predicts whether the install would keep an existing CA, restore one from a backup, create one, or fail. It repeats
// the decision of bootstrap.Prepare, as far as that is possible without the sealing key.
func (c *check) ca(ctx context.Context) error {
	v := &c.Values
	for _, s := range v.secrets() {
		if s[1] == "" {
			continue
		}
		if err := c.needSecret(ctx, s[0], s[1]); err != nil {
			return err
		}
	}
	state, err := c.state(ctx)
	if err != nil {
		return err
	}
	hasKey, err := c.exists(ctx, corePath("secrets", c.Namespace, names.KeySecret))
	if err != nil {
		return err
	}
	const putBack = "create it from your copy (docs/install/helm.md), or install into the namespace that has it"
	switch hasCA := len(state.Data) > 0; {
	case !hasKey && (hasCA || v.RestoreFrom != ""):
		c.report(Failed, fmt.Sprintf("the existing CA or its backup needs the Secret %s/%s, which is missing",
			c.Namespace, names.KeySecret), putBack)
		return nil
	case hasCA:
		if err := c.trustDomain(ctx); err != nil {
			return err
		}
		return c.pass("namespace %s holds a CA, which is kept; the install checks that the key opens it",
			v.StateNamespace)
	case v.RestoreFrom != "":
		return c.pass("the backup and a sealing key exist; the install checks that the key opens it")
	case state.Annotations[names.Marker] != "true": // with the marker, a first install was prepared here
		if err := c.earlierCA(ctx); err != nil {
			return err
		}
	}
	if err := c.istioCA(ctx); err != nil {
		return err
	}
	return c.pass("there is no earlier CA, so the install creates one for %s", v.TrustDomain)
}

// sealedState is the Secret in which the servers store the CA. It has no data before the CA is created.
type sealedState struct {
	object
	Data fields
}

// state reads the CA's Secret. It returns the zero value if the Secret does not exist.
func (c *check) state(ctx context.Context) (state sealedState, err error) {
	_, err = c.get(ctx, corePath("secrets", c.Values.StateNamespace, "chancery-state"), &state)
	return state, err
}

// needSecret reports a failure if the Secret called name, to which the given chart value refers, does not exist.
func (c *check) needSecret(ctx context.Context, value, name string) error {
	exists, err := c.exists(ctx, corePath("secrets", c.Namespace, name))
	if err != nil || exists {
		return err
	}
	if value == "restoreFrom" { // the backup's Secret may be deleted once it was restored
		if state, err := c.state(ctx); err != nil || state.Annotations[names.RestoredFrom] == name {
			return err
		}
	}
	c.report(Failed, fmt.Sprintf("%s names the Secret %s/%s, which does not exist", value, c.Namespace, name),
		fmt.Sprintf("create it, or --set %s=", value))
	return nil
}

// earlierCA reports a failure if an object of an earlier CA still exists, although the state namespace holds no CA.
func (c *check) earlierCA(ctx context.Context) error {
	for _, o := range names.Traces(c.Namespace, c.Values.Backup.Namespace) {
		if o.Namespace == "" { // backup.namespace may be null while backups are off
			continue
		}
		exists, err := c.exists(ctx, corePath(o.Resource, o.Namespace, o.Name))
		if err != nil {
			return err
		}
		if exists {
			c.report(Failed, fmt.Sprintf("namespace %s holds no CA, but %s %s/%s shows that there was one",
				c.Values.StateNamespace, o.Resource, o.Namespace, o.Name),
				"correct stateNamespace, set restoreFrom (docs/operate/recovery.md), or delete the old CA "+
					"(docs/install/helm.md)")
			break
		}
	}
	return nil
}

// trustDomain warns if the published roots are for another trust domain than the value trustDomain. It cannot report a
// failure, because only the sealed state knows the names that the CA had before a migration.
func (c *check) trustDomain(ctx context.Context) error {
	var roots struct{ Data map[string]string }
	if _, err := c.get(ctx, corePath("configmaps", c.Namespace, "chancery-roots"), &roots); err != nil {
		return err
	}
	var domains []string
	for block, rest := pem.Decode([]byte(roots.Data["roots.pem"])); block != nil; block, rest = pem.Decode(rest) {
		if root, err := x509.ParseCertificate(block.Bytes); err == nil && len(root.URIs) > 0 {
			domains = append(domains, root.URIs[0].Host)
		}
	}
	if len(domains) > 0 && !slices.Contains(domains, c.Values.TrustDomain) {
		c.report(Warning, fmt.Sprintf("the existing CA is for %s, so the install fails unless it was migrated from %s",
			domains[0], c.Values.TrustDomain), "--set trustDomain="+domains[0])
	}
	return nil
}

// istioCA warns if istiod has a CA that the values do not import. A new CA would split that mesh in two.
func (c *check) istioCA(ctx context.Context) error {
	if !c.Values.Istio.Enabled || c.Values.Server.CacertsSecret != "" {
		return nil
	}
	for _, name := range []string{"cacerts", "istio-ca-secret"} {
		exists, err := c.exists(ctx, corePath("secrets", c.Values.Istio.Namespace, name))
		if err != nil {
			return err
		}
		if exists {
			c.report(Warning, fmt.Sprintf("istiod's workloads trust the CA in the Secret %s/%s, and not a new one",
				c.Values.Istio.Namespace, name),
				"copy it and --set server.cacertsSecret=cacerts (docs/move-in/istio.md)")
			break
		}
	}
	return nil
}
