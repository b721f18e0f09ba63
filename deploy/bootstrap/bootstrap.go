package bootstrap

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/store/kubestore"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/kube/dependents"
	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/trust"
)

// keyField is the sealing key's field in its Secret.
const keyField = "state.key"

// Config describes an installation.
type Config struct {
	Domain    trust.Domain
	Namespace string // of the servers and the sealing key
	State     kubestore.Config

	BackupNamespace string
	RestoreFrom     string // Secret in Namespace with a backup; if set, no CA is ever created
	RecoverFrom     string // Secret in Namespace that describes the theft of a server

	Sources *server.Sources  // the key sources of the servers' next config; nil if unknown
	Plan    *dependents.Plan // the release that Helm is about to apply; nil if unknown

	Extensions Extensions // for the configs in Plan
}

// Prepare verifies the existing CA, restores one, or prepares for a new one. To prepare, it creates the sealing key and
// an empty state with a marker, which allows Init to create the root.
func Prepare(ctx context.Context, c Config, out io.Writer) error {
	k, err := connect(c.State)
	if err != nil {
		return err
	}
	key := new(corev1.Secret)
	hasKey, err := k.get(ctx, "secrets", c.Namespace, names.KeySecret, key)
	if err != nil {
		return err
	}
	// theftIsOver is set if RecoverFrom names a recovery that the backup to restore already includes.
	theftIsOver := false
	if c.RecoverFrom != "" {
		theftIsOver, err = k.recoverTheft(ctx, c, key, out)
		if err != nil {
			return err
		}
	}
	var sealer *keys.Sealer
	if hasKey {
		origin := fmt.Sprintf("%s in Secret %s/%s", keyField, c.Namespace, names.KeySecret)
		if sealer, err = keys.ParseSealer(string(key.Data[keyField]), origin); err != nil {
			return err
		}
	}
	if c.RestoreFrom != "" {
		if err := k.restore(ctx, c, sealer, out); err != nil || !theftIsOver {
			return err
		}
		return k.markRecovered(ctx, c)
	}
	hasCA, marked, err := k.state(ctx)
	switch {
	case err != nil:
		return err
	case hasCA && !hasKey:
		return fmt.Errorf("namespace %s holds a CA, but its sealing key is missing; restore Secret %s/%s "+
			"from your backup",
			c.State.Namespace, c.Namespace, names.KeySecret)
	case hasCA:
		return verify(ctx, c, sealer, out)
	case !marked: // no earlier attempt has prepared the state
		if err := k.checkNoEarlierCA(ctx, c); err != nil {
			return err
		}
	}
	if !hasKey {
		if err := k.create(ctx, "secrets", c.Namespace, &corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Name: names.KeySecret},
			StringData: map[string]string{keyField: keys.NewSealingKey()},
		}); err != nil {
			return err
		}
	}
	if err := k.createState(ctx); err != nil {
		return err
	}
	fmt.Fprintf(out, "No CA exists yet; %s will create one for %s.\n", names.FirstServer, c.Domain)
	return nil
}

// openState reads the stored document.
func openState(ctx context.Context, c Config, sealer *keys.Sealer) (*document.Document, error) {
	st, err := kubestore.Create(ctx, c.State, nil) // a restored backup may lack the Lease
	if err != nil {
		return nil, err
	}
	defer st.Close()
	data, version, err := st.Load(ctx)
	if err != nil {
		return nil, err
	}
	doc, err := document.Decode(data, version, sealer)
	if err != nil {
		return nil, fmt.Errorf("cannot open the existing CA: %w", err)
	}
	return doc, nil
}

// verify checks that the servers of the new release can open the existing CA, start and sign. It leaves the document
// unchanged.
func verify(ctx context.Context, c Config, sealer *keys.Sealer, out io.Writer) error {
	doc, err := openState(ctx, c, sealer)
	if err != nil {
		return err
	}
	if err := checkDomain(doc, c.Domain, "the existing CA"); err != nil {
		return err
	}
	if err := CheckConfigs(ctx, c.Plan, doc, c.Extensions); err != nil {
		return err
	}
	if err := checkFormatForValues(c.Plan, doc); err != nil {
		return err
	}
	if err := checkSources(ctx, c, doc); err != nil {
		return err
	}
	if err := expiredRoots(c, doc); err != nil {
		return fmt.Errorf("no server would become ready, because %w. To proceed anyway, add `--no-hooks` and leave "+
			"out `--wait`", err)
	}
	fmt.Fprintf(out, "Keeping the existing CA of %s.\n", c.Domain)
	return nil
}

// checkDomain returns an error unless td is one of the trust domains that the CA has or has had. what names the
// document in the error.
func checkDomain(doc *document.Document, td trust.Domain, what string) error {
	if _, ok := doc.LineageKey(td); ok {
		return nil
	}
	return fmt.Errorf("%s is for trust domain %s, not %s; correct trustDomain. To move the CA to the new name "+
		"after that, run `chancery trust migrate plan --to %[3]s`, or set server.config.rotation.replace.trustDomain",
		what, strings.Join(slices.Sorted(maps.Keys(doc.Domains)), ", "), td)
}

// Init returns once the CA exists. The first server creates it, so that its audit log and issuance log record the root.
// readRoots, if not nil, returns the roots for server.InitWithRoots. It is called only to create the CA, because the
// roots' file may be gone after a rotation.
func Init(ctx context.Context, s *server.Settings, readRoots func() ([]*x509.Certificate, error), out io.Writer) error {
	if s.State.Kubernetes == nil {
		return errors.New("bootstrap requires state.kubernetes; for other stores use `chancery authority init`")
	}
	k, err := connect(*s.State.Kubernetes)
	if err != nil {
		return err
	}
	for {
		switch hasCA, marked, err := k.state(ctx); {
		case err != nil:
			return err
		case hasCA && marked: // the root has just been created, so withdraw the permission to create one
			return k.setMarker(ctx, nil)
		case hasCA:
			return auditRestore(ctx, s)
		case !marked: // Prepare has not allowed a new CA
			return fmt.Errorf("namespace %s holds no CA; restore the state (docs/operate/recovery.md) or, during "+
				"the first install, see the log of the Job chancery-prepare", k.config.Namespace)
		case s.State.Replica == names.FirstServer:
			var roots []*x509.Certificate
			if readRoots != nil {
				if roots, err = readRoots(); err != nil {
					return err
				}
			}
			if err := server.InitWithRoots(ctx, s, roots, out); err != nil {
				return err
			}
			continue
		}
		// The other servers wait for the first one.
		if !clock.Sleep(ctx, time.Second) {
			return ctx.Err()
		}
	}
}
