package sources

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/fleet"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/certmanager"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// Limits of issuer lifetimes.
const (
	minLifetime = 10 * time.Second
	maxLifetime = 10 * 365 * 24 * time.Hour
)

// ParentConfig names the CA that signs this server's issuer. Exactly one kind is set.
type ParentConfig struct {
	// Lifetime is the issuer lifetime to request: 10s to 87600h. Default 168h. Not allowed with `cfssl`, whose profile
	// decides.
	Lifetime string `json:"lifetime,omitempty"`
	// FollowRoots starts a root rotation when the parent signs under a new root, without an admin's approval. Whoever
	// controls the parent can then replace the root.
	FollowRoots bool `json:"followRoots,omitempty"`
	// Files is a CA whose certificate and key are in a directory. Set exactly one key.
	Files *FilesConfig `json:"files,omitempty"`
	// Chancery is a Chancery server of the same trust domain that has added this one, or lists it in `issuers`.
	Chancery *ChanceryConfig `json:"chancery,omitempty"`
	// CertManager is a cert-manager issuer. Set `kubeconfig` or `inCluster`.
	CertManager *CertManagerConfig `json:"certManager,omitempty"`
	// Vault is a PKI secrets engine of Vault or OpenBao. Set one of `tokenFile`, `kubernetes`, `appRole` and `cert`.
	Vault *VaultConfig `json:"vault,omitempty"`
	// CFSSL is a cfssl multirootca, called with authenticated signing.
	CFSSL *CFSSLConfig `json:"cfssl,omitempty"`
}

// FilesConfig names the directory of a parent CA, which is reread for each issuer. Exactly one field is set.
type FilesConfig struct {
	// CACerts is a directory like `issuer.cacerts`.
	CACerts string `json:"cacerts,omitempty"`
	// TLS is a directory like `issuer.tls`.
	TLS string `json:"tls,omitempty"`
}

// ChanceryConfig names an upstream Chancery server.
type ChanceryConfig struct {
	// Server is its gRPC address. Required.
	Server string `json:"server"`
	// ServerRoots is a PEM file of the roots that verify it. Put its CA pin into a file of the same name with .pin
	// appended. Required without `bundleKey`, and not used with it.
	ServerRoots string `json:"serverRoots"`
	// BundleKey is its CA pin, which `chancery machine ca-pin` prints there. This server then follows its roots, taints,
	// revocations and CRLs.
	BundleKey string `json:"bundleKey,omitempty"`
	// StolenBundleKey is an earlier `bundleKey` that was stolen. The server then taints every root that the new parent does
	// not list, and never accepts that pin again.
	StolenBundleKey string `json:"stolenBundleKey,omitempty"`
	// Cluster is this cluster's name at the parent. Required with `joinTokenFile`, or if the parent has several clusters.
	Cluster string `json:"cluster,omitempty"`
	// TokenFile holds this pod's service account token. Required without `joinTokenFile`. Read access allows obtaining
	// an issuer.
	TokenFile string `json:"tokenFile"`
	// JoinTokenFile holds the join token from `chancery downstream add`, and needs `bundleKey`. The server uses the
	// token once, and then authenticates with a key of its own. The file may then be deleted, but this key must stay.
	JoinTokenFile string `json:"joinTokenFile,omitempty"`
}

// CertManagerConfig names a cert-manager issuer.
type CertManagerConfig struct {
	// Kubeconfig is a kubeconfig file.
	Kubeconfig string `json:"kubeconfig,omitempty"`
	// InCluster uses the pod's service account.
	InCluster bool `json:"inCluster,omitempty"`
	// Namespace is where the server needs create, get and delete on CertificateRequests. Required.
	Namespace string `json:"namespace"`
	// Issuer names an issuer that signs CA certificates. Required.
	Issuer string `json:"issuer"`
	// Kind is Issuer (default), ClusterIssuer or an external kind.
	Kind string `json:"kind,omitempty"`
	// Group is the issuer's API group. Default cert-manager.io.
	Group string `json:"group,omitempty"`
}

// VaultConfig names a PKI secrets engine; one of TokenFile, Kubernetes, AppRole and Cert is set.
type VaultConfig struct {
	// Address is the API's URL. Required. Plain http works only on loopback.
	Address string `json:"address"`
	// Roots is a PEM file that verifies `address`. Default: system roots.
	Roots string `json:"roots,omitempty"`
	// Namespace is sent as X-Vault-Namespace, if set.
	Namespace string `json:"namespace,omitempty"`
	// Mount is the engine's mount path. Default pki.
	Mount string `json:"mount,omitempty"`
	// Issuer is an issuer ID or name. Default: the engine's.
	Issuer string `json:"issuer,omitempty"`
	// TokenFile holds a Vault token: one line, mode 0600. The server renews the token.
	TokenFile string `json:"tokenFile,omitempty"`
	// Kubernetes logs in with the kubernetes auth method; the token is revoked after each request.
	Kubernetes *VaultLoginConfig `json:"kubernetes,omitempty"`
	// AppRole logs in with the approle auth method; the token is revoked after each request.
	AppRole *VaultAppRoleConfig `json:"appRole,omitempty"`
	// Cert logs in with `clientCertificate` and the cert auth method; the token is revoked after each request.
	Cert *VaultCertConfig `json:"cert,omitempty"`
	// ClientCertificate is a PEM chain to present in the TLS handshake, read for each request.
	ClientCertificate string `json:"clientCertificate,omitempty"`
	// ClientKey is the PEM key of `clientCertificate`.
	ClientKey string `json:"clientKey,omitempty"`
	// RedirectHosts lists the hosts to which a standby may redirect, over HTTPS. They get the credential, and `roots`
	// verifies them. A host without a port has that of `address`.
	RedirectHosts []string `json:"redirectHosts,omitempty"`
}

// VaultAppRoleConfig configures Vault's approle auth method.
type VaultAppRoleConfig struct {
	// RoleID is the role's ID. Required.
	RoleID string `json:"roleId"`
	// SecretIDFile holds a secret ID without a limit on its uses: one line, mode 0600. Required.
	SecretIDFile string `json:"secretIdFile"`
	// Mount is the method's mount path. Default approle.
	Mount string `json:"mount,omitempty"`
}

// VaultCertConfig configures Vault's cert auth method.
type VaultCertConfig struct {
	// Role is the certificate role. Default: any that accepts the certificate.
	Role string `json:"role,omitempty"`
	// Mount is the method's mount path. Default cert.
	Mount string `json:"mount,omitempty"`
}

// VaultLoginConfig configures Vault's kubernetes auth method.
type VaultLoginConfig struct {
	// Role is the Vault role. Required.
	Role string `json:"role"`
	// Mount is the method's mount path. Default kubernetes.
	Mount string `json:"mount,omitempty"`
	// TokenFile defaults to /var/run/secrets/kubernetes.io/serviceaccount/token.
	TokenFile string `json:"tokenFile,omitempty"`
}

// CFSSLConfig names a signer of a multirootca.
type CFSSLConfig struct {
	// Address is the API's URL. Required. Plain http works only on loopback.
	Address string `json:"address"`
	// Roots is a PEM file that verifies `address`. Default: system roots.
	Roots string `json:"roots,omitempty"`
	// Label selects the signer. Default: cfssl's.
	Label string `json:"label,omitempty"`
	// Profile is a CA signing profile with path length 0. Default: cfssl's.
	Profile string `json:"profile,omitempty"`
	// AuthKeyFile holds the profile's auth key in hex: one line, mode 0600. Required. Read access allows obtaining an
	// issuer.
	AuthKeyFile string `json:"authKeyFile"`
	// ChainFile is a PEM chain from the signer to the root, unless the signer is the root.
	ChainFile string `json:"chainFile,omitempty"`
}

// Paths returns the file names of a config, to be made absolute.
func (c *ParentConfig) Paths() []*string {
	var out []*string
	if f := c.Files; f != nil {
		out = append(out, &f.CACerts, &f.TLS)
	}
	if f := c.Chancery; f != nil {
		out = append(out, &f.ServerRoots, &f.TokenFile, &f.JoinTokenFile)
	}
	if f := c.CertManager; f != nil {
		out = append(out, &f.Kubeconfig)
	}
	if f := c.Vault; f != nil {
		out = append(out, &f.Roots, &f.TokenFile, &f.ClientCertificate, &f.ClientKey)
		if f.AppRole != nil {
			out = append(out, &f.AppRole.SecretIDFile)
		}
		if f.Kubernetes != nil {
			out = append(out, &f.Kubernetes.TokenFile)
		}
	}
	if f := c.CFSSL; f != nil {
		out = append(out, &f.Roots, &f.AuthKeyFile, &f.ChainFile)
	}
	return out
}

// Secrets returns the files that only their owner may read, keyed by a description.
func (c *ParentConfig) Secrets() map[string]string {
	out := map[string]string{}
	if c.Vault != nil && c.Vault.TokenFile != "" {
		out["Vault token"] = c.Vault.TokenFile
	}
	if c.Vault != nil && c.Vault.AppRole != nil {
		out["Vault secret ID"] = c.Vault.AppRole.SecretIDFile
	}
	if c.Vault != nil && c.Vault.ClientKey != "" {
		out["Vault client key"] = c.Vault.ClientKey
	}
	if c.CFSSL != nil {
		out["cfssl auth key"] = c.CFSSL.AuthKeyFile
	}
	return out
}

// ParentSettings is a validated ParentConfig.
type ParentSettings struct {
	config   ParentConfig
	kind     string
	lifetime time.Duration // 0 if the parent decides
	pin      string        // of a Chancery that this server follows; otherwise empty
	stolen   string        // an earlier pin; may be empty
	domain   trust.Domain  // as the config names it; the bundle of a followed parent must have it
}

// SetDomain sets the trust domain that the config names. p may be nil.
func (p *ParentSettings) SetDomain(td trust.Domain) {
	p.domain = td
}

// Kind returns which kind of parent it is, as the config spells it.
func (p *ParentSettings) Kind() string { return p.kind }

// ParseParent checks a config without opening anything. Its paths should be absolute. A nil one gives nil.
func ParseParent(c *ParentConfig) (*ParentSettings, error) {
	if c == nil {
		return nil, nil
	}
	p := &ParentSettings{config: *c, lifetime: ca.DefaultIssuerTTL}
	var set []string
	for _, k := range []struct {
		name string
		set  bool
	}{{"files", c.Files != nil}, {"chancery", c.Chancery != nil}, {"certManager", c.CertManager != nil},
		{"vault", c.Vault != nil}, {"cfssl", c.CFSSL != nil}} {
		if k.set {
			set = append(set, k.name)
		}
	}
	if len(set) != 1 {
		return nil, fmt.Errorf("parent: %d kinds are set (%s); set exactly one of files, chancery, "+
			"certManager, vault and cfssl", len(set), strings.Join(set, ", "))
	}
	p.kind = set[0]
	if err := p.parseLifetime(); err != nil {
		return nil, err
	}
	if err := p.parseKind(); err != nil {
		return nil, fmt.Errorf("parent.%s%w", p.kind, err)
	}
	return p, nil
}

// parseLifetime sets the issuer lifetime to request.
func (p *ParentSettings) parseLifetime() error {
	if p.kind == "cfssl" {
		p.lifetime = 0
		if p.config.Lifetime != "" {
			return errors.New("parent.lifetime: with cfssl the signing profile sets the lifetime; remove this setting")
		}
		return nil
	}
	d, err := config.Duration("parent.lifetime", p.config.Lifetime)
	if err != nil {
		return err
	}
	p.lifetime = cmp.Or(d, p.lifetime)
	return CheckLifetime("parent.lifetime", p.lifetime)
}

// CheckLifetime checks the lifetime of an issuer, which the config sets in field.
func CheckLifetime(field string, d time.Duration) error {
	if d < minLifetime || d > maxLifetime {
		return fmt.Errorf("%s: %s is not between %s and %s",
			field, text.FlagValue(d), minLifetime, text.FlagValue(maxLifetime))
	}
	return nil
}

// parseKind validates the fields of the configured kind. Its errors begin with "." or ":", because the caller puts
// "parent.KIND" before them. So do those of the functions below.
func (p *ParentSettings) parseKind() error {
	switch c := p.config; p.kind {
	case "files":
		if (c.Files.CACerts == "") == (c.Files.TLS == "") {
			return errors.New(": set exactly one of cacerts and tls, to match the directory's layout")
		}
	case "chancery":
		if err := config.CheckAddress("server", c.Chancery.Server); err != nil {
			return fmt.Errorf(".%w", err)
		}
		if err := p.parsePins(c.Chancery); err != nil {
			return err
		}
		if c.Chancery.JoinTokenFile != "" {
			return checkJoin(c.Chancery)
		} else if p.pin != "" {
			return required(map[string]string{"tokenFile": c.Chancery.TokenFile})
		}
		return required(map[string]string{"serverRoots": c.Chancery.ServerRoots, "tokenFile": c.Chancery.TokenFile})
	case "certManager":
		if (c.CertManager.Kubeconfig == "") == !c.CertManager.InCluster {
			return errors.New(": set one of kubeconfig and inCluster")
		}
		if c.CertManager.Group == certmanager.IssuerGroup {
			return errors.New(".group: Chancery's own issuer signs no CA certificates, and cannot be its own parent; " +
				"name another issuer, or use parent.chancery for another Chancery")
		}
		return required(map[string]string{"namespace": c.CertManager.Namespace, "issuer": c.CertManager.Issuer})
	default: // vault and cfssl: their packages check the rest
		_, err := p.web()
		if err != nil {
			return fmt.Errorf(": %w", err)
		}
	}
	return nil
}

func (p *ParentSettings) parsePins(c *ChanceryConfig) (err error) {
	if c.BundleKey != "" {
		p.pin, err = endorsement.ParsePin(c.BundleKey)
		if err != nil {
			return fmt.Errorf(".bundleKey: %w", err)
		}
	}
	if c.StolenBundleKey == "" {
		return nil
	}
	p.stolen, err = endorsement.ParsePin(c.StolenBundleKey)
	if err != nil {
		return fmt.Errorf(".stolenBundleKey: %w", err)
	} else if p.pin == "" || p.pin == p.stolen {
		return errors.New(".stolenBundleKey needs the pin of a new parent as bundleKey")
	}
	return nil
}

func checkJoin(c *ChanceryConfig) error {
	if c.TokenFile != "" {
		return errors.New(": tokenFile and joinTokenFile are both set; set one")
	}
	if err := required(map[string]string{"bundleKey": c.BundleKey, "cluster": c.Cluster}); err != nil {
		return fmt.Errorf("%w; joinTokenFile needs it", err)
	}
	if err := fleet.CheckName(c.Cluster); err != nil {
		return fmt.Errorf(".cluster: %w", err)
	}
	return nil
}

// required returns an error for the first field, by name, whose value is empty.
func required(fields map[string]string) error {
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if fields[name] == "" {
			return fmt.Errorf(".%s is missing", name)
		}
	}
	return nil
}

// CheckRoots checks the roots given to `authority init` against the config: with a parent they are needed.
func (p *ParentSettings) CheckRoots(roots []*x509.Certificate) error {
	if len(roots) == 0 {
		return errors.New(
			"a parent is configured, so the root is external: pass its certificate with --root FILE. It is " +
				"pinned, and the parent's responses cannot change it")
	}
	return nil
}
