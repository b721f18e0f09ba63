package sources

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/keys/kms"
	"github.com/chancery-project/chancery/ca/keys/pkcs11"
	"github.com/chancery-project/chancery/ca/keys/secrets"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/network"
)

// KeysConfig selects where new private keys are created and stored.
type KeysConfig struct {
	// Dir is a directory of age-encrypted key files, created if missing. Not allowed with a shared store.
	Dir string `json:"dir,omitempty"`
	// PassphraseFile holds the passphrase for `dir`: one line of at least 16 bytes, mode 0600. Keep it separate from
	// `dir`.
	PassphraseFile string `json:"passphraseFile,omitempty"`
	// Secrets stores keys in Kubernetes Secrets, sealed with `state.sealingKey`. Set `kubeconfig` or `inCluster`.
	Secrets *SecretsConfig `json:"secrets,omitempty"`
	// PKCS11 is a token URI, `pkcs11:module-path=FILE;token=LABEL?pin-source=FILE`, with absolute paths and a PIN file
	// of mode 0600. Needs the build tag pkcs11.
	PKCS11 string `json:"pkcs11,omitempty"`
	// KMS is `awskms:region=REGION`, `gcpkms:ring=projects/P/locations/L/keyRings/R` or `azurekms:vault=NAME`. Needs
	// the build tag of the same name.
	KMS string `json:"kms,omitempty"`
	// Type is the key type of the next root: p256 (default), p384 or rsa; except with `pkcs11` and `kms`, also ed25519,
	// mldsa65 or mldsa87. It stands for the type of an external root (docs/security/keys.md#key-types).
	Type string `json:"type,omitempty"`
	// IssuerType is the key type of the next issuers: p256, p384 or rsa. By default issuers get their root's type, but
	// under ML-DSA they get `svidType`.
	IssuerType string `json:"issuerType,omitempty"`
	// SVIDType is the key type of SVIDs and of the servers' certificates: p256 (default), p384, mldsa65 or mldsa87. It
	// is also the default of `type`. p384 applies from each certificate's next renewal, and ML-DSA under the next root
	// (docs/security/post-quantum.md).
	SVIDType string `json:"svidType,omitempty"`
}

// SecretsConfig locates the Secrets that hold keys.
type SecretsConfig struct {
	// Namespace is a namespace that holds nothing else. Required. The server needs create, get and delete on its
	// Secrets. Deleting them destroys the keys.
	Namespace string `json:"namespace"`
	// Kubeconfig is a kubeconfig file.
	Kubeconfig string `json:"kubeconfig,omitempty"`
	// InCluster uses the pod's service account.
	InCluster bool `json:"inCluster,omitempty"`
}

// Paths are the fields that name files.
func (c *KeysConfig) Paths() []*string {
	paths := []*string{&c.Dir, &c.PassphraseFile}
	if c.Secrets != nil {
		paths = append(paths, &c.Secrets.Kubeconfig)
	}
	return paths
}

// backends counts the key stores that are set.
func (c *KeysConfig) backends() int {
	stores := []bool{c.Dir != "", c.Secrets != nil, c.PKCS11 != "", c.KMS != ""}
	return collect.Count(stores, func(set bool) bool { return set })
}

// KeySettings is a validated KeysConfig.
type KeySettings struct {
	config KeysConfig
	kind   ca.KeyType  // the type of new roots; empty for the default
	issuer ca.KeyType  // the type of new issuers; empty for the default
	svids  ca.KeyType  // the type of the SVIDs' keys; empty for the default
	token  *pkcs11.URI // set for keys.pkcs11
	cloud  *kms.URI    // set for keys.kms
}

// KeyStore is a key store that this process opened.
type KeyStore interface {
	keys.Store
	io.Closer
}

// ParseKeys checks a config without opening anything. Its paths should be absolute.
func ParseKeys(c KeysConfig) (*KeySettings, error) {
	p := &KeySettings{config: c}
	var err error
	if c.Type != "" {
		p.kind, err = ca.ParseKeyType(c.Type)
		if err != nil {
			return nil, fmt.Errorf("keys.type: %w", err)
		}
	}
	if err := p.parseSVIDType(); err != nil {
		return nil, err
	}
	if err := p.parseIssuerType(); err != nil {
		return nil, err
	}
	switch {
	case c.backends() > 1:
		return nil, errors.New("keys: more than one of dir, secrets, pkcs11 and kms is set; set only one")
	case (c.Dir != "") != (c.PassphraseFile != ""):
		return nil, errors.New(
			"keys: dir and passphraseFile must be set together: the key directory, and the file with the " +
				"passphrase that encrypts the keys")
	case (c.PKCS11 != "" || c.KMS != "") && (p.kind == ca.Ed25519 || p.kind.PostQuantum()):
		return nil, errors.New("keys.type: pkcs11 and kms support only p256, p384 and rsa")
	case c.PKCS11 != "":
		p.token, err = pkcs11.ParseURI(c.PKCS11)
		if err != nil {
			return nil, fmt.Errorf("keys.pkcs11: %w", err)
		}
	case c.KMS != "":
		p.cloud, err = kms.ParseURI(c.KMS)
		if err != nil {
			return nil, fmt.Errorf("keys.kms: %w", err)
		}
	case c.Secrets != nil:
		return p, c.Secrets.check()
	}
	return p, nil
}

// parseSVIDType validates keys.svidType, which is also the default of keys.type.
func (p *KeySettings) parseSVIDType() error {
	p.svids = ca.KeyType(p.config.SVIDType)
	switch {
	case p.svids == "" || p.svids == ca.P256:
		return nil
	case p.svids == ca.P384:
		p.kind = cmp.Or(p.kind, p.svids)
		return nil
	case !p.svids.PostQuantum():
		return fmt.Errorf("keys.svidType: %.40q is unknown; use p256, p384, mldsa65 or mldsa87", p.svids)
	case p.config.PKCS11 != "" || p.config.KMS != "":
		return fmt.Errorf("keys.svidType: %s needs ML-DSA issuers, which pkcs11 and kms do not support", p.svids)
	}
	p.kind = cmp.Or(p.kind, p.svids)
	if !p.kind.PostQuantum() {
		return fmt.Errorf("keys.svidType: %s needs an ML-DSA root, but keys.type is %s; remove keys.type",
			p.svids, p.kind)
	}
	return nil
}

// parseIssuerType validates keys.issuerType. It allows only the types that every verifier accepts, because an issuer is
// renewed without a gate.
func (p *KeySettings) parseIssuerType() error {
	p.issuer = ca.KeyType(p.config.IssuerType)
	switch {
	case p.issuer == "" && p.kind.PostQuantum() && p.svids == ca.P384:
		p.issuer = ca.P384
	case p.issuer == "":
	case p.issuer != ca.P256 && p.issuer != ca.P384 && p.issuer != ca.RSA:
		return fmt.Errorf("keys.issuerType: %.40q cannot be chosen; use p256, p384 or rsa", p.issuer)
	case p.svids.PostQuantum():
		return fmt.Errorf("keys.issuerType: issuers of %s SVIDs have that type too; remove keys.issuerType", p.svids)
	}
	return nil
}

// ApplyTo returns the profile of workloads with the classical type of keys.svidType as its first choice.
func (p *KeySettings) ApplyTo(workloads *ca.Profile) (*ca.Profile, error) {
	if p.svids != ca.P384 { // a profile puts p256 first by itself
		return workloads, nil
	}
	preferring, err := workloads.Preferring(p.svids)
	if err != nil {
		return nil, fmt.Errorf("keys.svidType: %w", err)
	}
	return preferring, nil
}

// ParsePreviousKeys is ParseKeys for a former store. It returns nil if c names none, since sealed keys need no setting.
func ParsePreviousKeys(c KeysConfig) (*KeySettings, error) {
	if c.backends() == 0 {
		return nil, nil
	}
	return ParseKeys(c)
}

func (c *SecretsConfig) check() error {
	if (c.Kubeconfig != "") == c.InCluster {
		return errors.New("keys.secrets: set exactly one of kubeconfig and inCluster, to reach the API server")
	}
	if err := secrets.CheckNamespace(c.Namespace); err != nil {
		return fmt.Errorf("keys.secrets.namespace: %w", err)
	}
	return nil
}

// Type returns the key type of new roots; empty means the default.
func (p *KeySettings) Type() ca.KeyType { return p.kind }

// IssuerType returns the key type of new issuers; empty means the default.
func (p *KeySettings) IssuerType() ca.KeyType { return p.issuer }

// SVIDKeyType returns the configured key type of SVIDs; empty means the default.
func (p *KeySettings) SVIDKeyType() ca.KeyType { return p.svids }

// InSecrets reports whether keys are in Kubernetes Secrets. p may be nil.
func (p *KeySettings) InSecrets() bool { return p.config.Secrets != nil }

// Local reports whether new keys would be inaccessible to other servers.
func (p *KeySettings) Local() bool { return p.config.Dir != "" }

// Open opens the key store. It returns nil if keys are sealed in the state.
func (p *KeySettings) Open(ctx context.Context, sealer *keys.Sealer, logger *slog.Logger) (store KeyStore, err error) {
	switch {
	case p.config.Secrets != nil:
		if standIn, ok := network.StandIn[KeyStore](p.config.Secrets.Namespace); ok {
			return standIn, nil
		}
		store, err = secrets.Open(secrets.Config{
			Namespace: p.config.Secrets.Namespace, Kubeconfig: p.config.Secrets.Kubeconfig, Sealer: sealer,
		})
	case p.config.Dir != "":
		store, err = keys.OpenFiles(keys.FilesConfig{Dir: p.config.Dir, PassphraseFile: p.config.PassphraseFile})
	case p.token != nil:
		store, err = pkcs11.Open(ctx, pkcs11.Config{URI: p.token, Logger: logger})
	case p.cloud != nil:
		store, err = kms.Open(ctx, p.cloud)
	}
	if err != nil {
		return nil, fmt.Errorf("keys: %w", err)
	}
	return store, nil
}

// Describe tells an admin where keys are stored. It returns sealed if they are in the state.
func (p *KeySettings) Describe(sealed string) string {
	switch {
	case p.config.Dir != "":
		return fmt.Sprintf("Private keys are stored in %s, encrypted with the passphrase in %s.",
			p.config.Dir, p.config.PassphraseFile)
	case p.config.Secrets != nil:
		return fmt.Sprintf(
			"Private keys are stored in Secrets in namespace %s, sealed with the sealing key: anyone with both "+
				"controls the CA.", p.config.Secrets.Namespace)
	case p.token != nil:
		return "Private keys are stored in the token and never leave it."
	case p.cloud != nil:
		return fmt.Sprintf("Private keys are stored in %s and never leave it.", p.cloud)
	}
	return sealed
}
