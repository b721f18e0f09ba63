package sources

import (
	"cmp"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/parent/https"
	"github.com/chancery-project/chancery/ca/parent/vault"
	"github.com/chancery-project/chancery/trust"
)

// open creates the client of a Vault, with the defaults of the config applied.
func (v *VaultConfig) open(td trust.Domain, lifetime time.Duration) (*vault.Parent, error) {
	c := vault.Config{
		Address: v.Address, Roots: v.Roots, Namespace: v.Namespace, Mount: cmp.Or(v.Mount, "pki"), Issuer: v.Issuer,
		TokenFile: v.TokenFile, Domain: td, TTL: lifetime,
		Options: &https.Options{Certificate: v.ClientCertificate, Key: v.ClientKey},
	}
	c.Options.RedirectHosts = v.RedirectHosts
	if k := v.Kubernetes; k != nil {
		c.Kubernetes = &vault.Kubernetes{
			Role: k.Role, Mount: cmp.Or(k.Mount, "kubernetes"),
			TokenFile: cmp.Or(k.TokenFile, "/var/run/secrets/kubernetes.io/serviceaccount/token"),
		}
	}
	if a := v.AppRole; a != nil {
		c.AppRole = &vault.AppRole{RoleID: a.RoleID, SecretIDFile: a.SecretIDFile, Mount: cmp.Or(a.Mount, "approle")}
	}
	if x := v.Cert; x != nil {
		c.Cert = &vault.Cert{Role: x.Role, Mount: cmp.Or(x.Mount, "cert")}
	}
	return vault.New(c)
}

// vaultCredential is this replica's credential for one Vault. Every replica maintains its own, because any of them may
// become the leader.
type vaultCredential struct {
	address string
	parent  *vault.Parent
	failure atomic.Pointer[error] // the last result of maintaining the credential
}

// vaultCredentials returns the credentials of the current and the previous parent. One is nil if that parent is not a
// Vault, or if its client cannot be created.
func vaultCredentials(current, previous *ParentSettings) (all [2]*vaultCredential) {
	for i, p := range []*ParentSettings{current, previous} {
		if p == nil || p.config.Vault == nil {
			continue
		}
		opened, err := p.web()
		if parent, ok := opened.(*vault.Parent); ok && err == nil {
			all[i] = &vaultCredential{address: p.config.Vault.Address, parent: parent}
		}
	}
	return all
}
