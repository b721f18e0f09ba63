package vault

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/parent"
	"github.com/chancery-project/chancery/ca/parent/https"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
)

// Config selects the engine and the credentials.
type Config struct {
	Address   string // such as https://vault.example:8200
	Roots     string // PEM file; empty: the system's
	Namespace string // empty: none is sent
	Mount     string // of the engine, such as pki
	Issuer    string // ID or name of the issuer in the engine; empty: its default
	// TokenFile holds a token, one line, mode 0600. Otherwise one of Kubernetes, AppRole and Cert is set.
	TokenFile  string
	Kubernetes *Kubernetes
	AppRole    *AppRole
	Cert       *Cert
	Options    *https.Options // may be nil
	Domain     trust.Domain
	TTL        time.Duration
}

// Kubernetes logs in with a service account's token.
type Kubernetes struct {
	Role      string
	Mount     string // of the auth method, such as kubernetes
	TokenFile string // read for each login
}

// AppRole logs in with a role ID and a secret ID.
type AppRole struct {
	RoleID       string
	SecretIDFile string // one line, mode 0600; read for each login
	Mount        string // of the auth method, such as approle
}

// Cert logs in with the client certificate in Config.Options.
type Cert struct {
	Role  string // empty: any role that accepts the certificate
	Mount string // of the auth method, such as cert
}

// Parent is an engine that signs issuers.
type Parent struct {
	config   Config
	endpoint *https.Endpoint
	refused  atomic.Pointer[refusal]
}

// New validates a config without contacting the server.
func New(c Config) (*Parent, error) {
	e, err := https.New(c.Address, c.Roots)
	if err != nil {
		return nil, fmt.Errorf("address: %w", err)
	}
	for field, s := range map[string]string{"mount": c.Mount, "issuer": c.Issuer} {
		if !cleanPath(s) {
			return nil, fmt.Errorf("%s: %q is not a path such as pki or pki/mesh", field, s)
		}
	}
	if c.Options != nil {
		if e, err = e.With(*c.Options); err != nil {
			return nil, err
		}
	}
	methods := []bool{c.TokenFile != "", c.Kubernetes != nil, c.AppRole != nil, c.Cert != nil}
	complete := func(mount string, required ...string) bool {
		return mount != "" && cleanPath(mount) && !slices.Contains(required, "")
	}
	switch {
	case c.Mount == "":
		return nil, errors.New("mount is missing; set it to the path of the PKI secrets engine, such as pki")
	case len(slices.DeleteFunc(methods, func(set bool) bool { return !set })) != 1:
		return nil, errors.New("set exactly one of tokenFile, kubernetes, appRole and cert")
	case c.AppRole != nil && !complete(c.AppRole.Mount, c.AppRole.RoleID, c.AppRole.SecretIDFile):
		return nil, errors.New("appRole: roleId and secretIdFile are required, and mount must be a path such as approle")
	case c.Cert != nil && (c.Options == nil || !complete(c.Cert.Mount, c.Options.Certificate)):
		return nil, errors.New("cert: clientCertificate and clientKey are required, and mount must be a path such as cert")
	case c.Kubernetes != nil && !complete(c.Kubernetes.Mount, c.Kubernetes.Role, c.Kubernetes.TokenFile):
		return nil, errors.New(
			"kubernetes: role and tokenFile are required, and mount must be a path such as kubernetes")
	}
	return &Parent{config: c, endpoint: e}, nil
}

// cleanPath rejects paths that would escape /v1/.
func cleanPath(s string) bool {
	if s == "" {
		return true
	}
	for seg := range strings.SplitSeq(s, "/") {
		if seg == "" || seg == "." || seg == ".." || strings.ContainsAny(seg, "?#%\\ ") {
			return false
		}
	}
	return true
}

// request is the body of sign-intermediate. It spells out the issuer's contents and takes only the key from the CSR,
// because use_csr_values would re-encode the extensions and drop the path length.
type request struct {
	CSR          string `json:"csr"`
	Format       string `json:"format"`
	CommonName   string `json:"common_name"`
	Organization string `json:"organization,omitempty"`
	NoCNInSANs   bool   `json:"exclude_cn_from_sans"`
	URISANs      string `json:"uri_sans"`
	MaxPath      int    `json:"max_path_length"`
	TTL          string `json:"ttl"`
}

// answer is the relevant part of the sign-intermediate response.
type answer struct {
	Data struct {
		Certificate string   `json:"certificate"`
		IssuingCA   string   `json:"issuing_ca"`
		Chain       []string `json:"ca_chain"`
	} `json:"data"`
}

// Sign logs in if necessary, submits a CSR in DER to sign-intermediate, and returns the issuer's chain.
func (p *Parent) Sign(ctx context.Context, der []byte) ([]*x509.Certificate, error) {
	csr, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return nil, fmt.Errorf("parsing the issuer CSR: %w", err)
	}
	token, done, err := p.token(ctx)
	if err != nil {
		return nil, err
	}
	defer done()
	path := "v1/" + p.config.Mount + "/root/sign-intermediate"
	if p.config.Issuer != "" {
		path = "v1/" + p.config.Mount + "/issuer/" + p.config.Issuer + "/sign-intermediate"
	}
	in := request{
		CSR: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der})), Format: "pem", CommonName: csr.Subject.CommonName,
		NoCNInSANs: true, URISANs: p.config.Domain.URI(), TTL: fmt.Sprintf("%ds", int64(p.config.TTL.Seconds())),
		MaxPath: parent.PathLen(csr),
	}
	if len(csr.Subject.Organization) == 1 {
		in.Organization = csr.Subject.Organization[0]
	}
	var out answer
	if err := p.call(ctx, path, token, in, &out); err != nil {
		return nil, fmt.Errorf("signing at %s/%s: %w", p.config.Address, path, err)
	}
	return chainOf(&out)
}

// chainOf reads an answer. ca_chain may repeat the certificate itself.
func chainOf(a *answer) ([]*x509.Certificate, error) {
	var chain []*x509.Certificate
	all := append(append([]string{a.Data.Certificate}, a.Data.Chain...), a.Data.IssuingCA)
	if len(all) > trust.MaxCertificates {
		return nil, fmt.Errorf("response has too many certificates: %d (limit %d)", len(all), trust.MaxCertificates)
	}
	for i, text := range all {
		if i > 0 && text == "" {
			continue
		}
		certs, err := trust.ParseCertificates([]byte(text))
		if err != nil {
			return nil, fmt.Errorf("certificate %d in the response: %w", i+1, err)
		}
		for _, c := range certs {
			if !slices.ContainsFunc(chain, c.Equal) {
				chain = append(chain, c)
			}
		}
		if len(chain) > trust.MaxCertificates {
			return nil, fmt.Errorf("response has more than %d certificates", trust.MaxCertificates)
		}
	}
	return chain, nil
}

// call makes a POST request, or a GET request if in is nil.
func (p *Parent) call(ctx context.Context, path, token string, in, out any) error {
	c := https.Call{Path: path, In: in, Header: map[string]string{"X-Vault-Request": "true"}, Secrets: []string{token}}
	if token != "" {
		c.Header["X-Vault-Token"] = token
	}
	if p.config.Namespace != "" {
		c.Header["X-Vault-Namespace"] = p.config.Namespace
	}
	send := p.endpoint.Post
	if in == nil {
		send = p.endpoint.Get
	}
	err := send(ctx, c, out)
	// A standby of Vault Enterprise answers 412 until it knows a new token. Another login would meet the same delay.
	for wait := time.Second / 8; wait <= 4*time.Second && hasStatus(err, http.StatusPreconditionFailed); wait *= 2 {
		if !clock.Sleep(ctx, wait) {
			return err
		}
		err = send(ctx, c, out)
	}
	status, ok := errors.AsType[*https.StatusError](err)
	if !ok {
		return err
	}
	var said struct {
		Errors []string `json:"errors"`
	}
	if json.Unmarshal(status.Body, &said) != nil || len(said.Errors) == 0 {
		return err
	}
	return fmt.Errorf("%w: %s", err, https.Clean(strings.Join(said.Errors, "; "), token))
}

func hasStatus(err error, codes ...int) bool {
	status, ok := errors.AsType[*https.StatusError](err)
	return ok && slices.Contains(codes, status.Status)
}
