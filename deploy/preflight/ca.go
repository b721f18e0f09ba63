package preflight

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/kube/names"
)

// checkCA predicts whether the install would keep an existing CA, restore one from a backup, create one, or fail. It
// repeats the decision of bootstrap.Prepare, as far as that is possible without the sealing key.
func checkCA(ctx context.Context, t target, out *outcome) error {
	v := &t.Values
	for _, s := range v.secrets() {
		if s[1] == "" {
			continue
		}
		if err := needSecret(ctx, t, out, s[0], s[1]); err != nil {
			return err
		}
	}
	state, err := readState(ctx, t)
	if err != nil {
		return err
	}
	hasKey, err := t.exists(ctx, corePath("secrets", t.Namespace, names.KeySecret))
	if err != nil {
		return err
	}
	const putBack = "create it from your copy (docs/install/helm.md), or install into the namespace that has it"
	switch hasCA := len(state.Data) > 0; {
	case !hasKey && (hasCA || v.RestoreFrom != ""):
		out.report(Failed, fmt.Sprintf("the existing CA or its backup needs the Secret %s/%s, which is missing",
			t.Namespace, names.KeySecret), putBack)
		return nil
	case hasCA:
		if err := checkTrustDomain(ctx, t, out); err != nil {
			return err
		}
		return out.pass("namespace %s holds a CA, which is kept; the install checks that the key opens it",
			v.StateNamespace)
	case v.RestoreFrom != "":
		return out.pass("the backup and a sealing key exist; the install checks that the key opens it")
	case state.Annotations[names.Marker] != "true": // with the marker, a first install was prepared here
		if err := checkEarlierCA(ctx, t, out); err != nil {
			return err
		}
	}
	if err := checkIstioCA(ctx, t, out); err != nil {
		return err
	}
	return out.pass("there is no earlier CA, so the install creates one for %s", v.TrustDomain)
}

// sealedState is the Secret in which the servers store the CA. It has no data before the CA is created.
type sealedState struct {
	object
	Data fields
}

// readState reads the CA's Secret. It returns the zero value if the Secret does not exist.
func readState(ctx context.Context, t target) (state sealedState, err error) {
	_, err = t.get(ctx, corePath("secrets", t.Values.StateNamespace, "chancery-state"), &state)
	return state, err
}

// needSecret reports a failure if the Secret called name, to which the given chart value refers, does not exist.
func needSecret(ctx context.Context, t target, out *outcome, value, name string) error {
	exists, err := t.exists(ctx, corePath("secrets", t.Namespace, name))
	if err != nil || exists {
		return err
	}
	if value == "restoreFrom" { // the backup's Secret may be deleted once it was restored
		if state, err := readState(ctx, t); err != nil || state.Annotations[names.RestoredFrom] == name {
			return err
		}
	}
	out.report(Failed, fmt.Sprintf("%s names the Secret %s/%s, which does not exist", value, t.Namespace, name),
		fmt.Sprintf("create it, or --set %s=", value))
	return nil
}

// checkEarlierCA reports a failure if an object of an earlier CA still exists, although the state namespace holds no
// CA.
func checkEarlierCA(ctx context.Context, t target, out *outcome) error {
	for _, o := range names.Traces(t.Namespace, t.Values.Backup.Namespace) {
		if o.Namespace == "" { // backup.namespace may be null while backups are off
			continue
		}
		exists, err := t.exists(ctx, corePath(o.Resource, o.Namespace, o.Name))
		if err != nil {
			return err
		}
		if exists {
			out.report(Failed, fmt.Sprintf("namespace %s holds no CA, but %s %s/%s shows that there was one",
				t.Values.StateNamespace, o.Resource, o.Namespace, o.Name),
				"correct stateNamespace, set restoreFrom (docs/operate/recovery.md), or delete the old CA "+
					"(docs/install/helm.md)")
			break
		}
	}
	return nil
}

// checkTrustDomain warns if the published roots are for another trust domain than the value trustDomain. It cannot
// report a failure, because only the sealed state knows the names that the CA had before a migration.
func checkTrustDomain(ctx context.Context, t target, out *outcome) error {
	var roots struct{ Data map[string]string }
	if _, err := t.get(ctx, corePath("configmaps", t.Namespace, "chancery-roots"), &roots); err != nil {
		return err
	}
	var domains []string
	for block, rest := pem.Decode([]byte(roots.Data["roots.pem"])); block != nil; block, rest = pem.Decode(rest) {
		if root, err := x509.ParseCertificate(block.Bytes); err == nil && len(root.URIs) > 0 {
			domains = append(domains, root.URIs[0].Host)
		}
	}
	if len(domains) > 0 && !slices.Contains(domains, t.Values.TrustDomain) {
		out.report(Warning,
			fmt.Sprintf("the existing CA is for %s, so the install fails unless it was migrated from %s",
				domains[0], t.Values.TrustDomain), "--set trustDomain="+domains[0])
	}
	return nil
}

// checkIstioCA warns if istiod has a CA that the values do not import. A new CA would split that mesh in two.
func checkIstioCA(ctx context.Context, t target, out *outcome) error {
	if !t.Values.Istio.Enabled || t.Values.Server.CacertsSecret != "" {
		return nil
	}
	for _, name := range []string{"cacerts", "istio-ca-secret"} {
		exists, err := t.exists(ctx, corePath("secrets", t.Values.Istio.Namespace, name))
		if err != nil {
			return err
		}
		if exists {
			out.report(Warning, fmt.Sprintf("istiod's workloads trust the CA in the Secret %s/%s, and not a new one",
				t.Values.Istio.Namespace, name),
				"copy it and --set server.cacertsSecret=cacerts (docs/move-in/istio.md)")
			break
		}
	}
	return nil
}
