// Package cfssl has issuers signed by a remote cfssl or multirootca, through its authenticated sign endpoint.
//
// Authentication and the response format come from cfssl's auth and api packages. Its HTTP client is not used, because
// it takes no context, follows redirects and reads responses without a limit.
//
// The auth key file must be private and contain the key itself: cfssl's "env:" and "file:" forms are rejected.
package cfssl

import (
	"context"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"

	"github.com/cloudflare/cfssl/api"
	"github.com/cloudflare/cfssl/auth"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/parent/https"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
)

const minKey = 16 // bytes

// Config selects the remote signer. Its profile decides the issuer's lifetime and must make it a CA.
type Config struct {
	Address string // such as https://ca.example:8888
	Roots   string // PEM file; empty: the system's
	Label   string // of the signer in multirootca; empty: its default
	Profile string // empty: the default one
	KeyFile string // the auth key in hex, one line, mode 0600
	Chain   string // PEM file with the signer's certificate and those up to the root; empty: the signer is the root
}

// Parent is a multirootca that signs issuers.
type Parent struct {
	config   Config
	endpoint *https.Endpoint
}

// New validates a config without contacting the server.
func New(c Config) (*Parent, error) {
	e, err := https.New(c.Address, c.Roots)
	if err != nil {
		return nil, fmt.Errorf("address: %w", err)
	}
	if c.KeyFile == "" {
		return nil, errors.New("authKeyFile is missing; set it to a file that contains the profile's auth key in hex")
	}
	return &Parent{c, e}, nil
}

// signRequest is the part of cfssl's signer.SignRequest that is sent. The remote profile decides the rest.
type signRequest struct {
	Request string `json:"certificate_request"`
	Profile string `json:"profile,omitempty"`
	Label   string `json:"label,omitempty"`
}

// Sign submits a CSR in DER and returns the issuer's certificate, followed by the configured chain.
func (p *Parent) Sign(ctx context.Context, der []byte) ([]*x509.Certificate, error) {
	provider, secret, err := p.provider()
	if err != nil {
		return nil, err
	}
	csr := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der})
	var in auth.AuthenticatedRequest
	in.Request, err = json.Marshal(signRequest{Request: string(csr), Profile: p.config.Profile, Label: p.config.Label})
	if err != nil {
		return nil, err
	}
	in.Token, err = provider.Token(in.Request)
	if err != nil {
		return nil, err
	}
	const path = "api/v1/cfssl/authsign"
	var result struct {
		Certificate string `json:"certificate"`
	}
	out := api.Response{Result: &result}
	err = p.endpoint.Post(ctx, https.Call{Path: path, In: in, Secrets: []string{secret}}, &out)
	if status, ok := errors.AsType[*https.StatusError](err); ok && json.Unmarshal(status.Body, &out) == nil {
		err = fmt.Errorf("%w: %s", err, reason(out, secret))
	} else if err == nil && (!out.Success || result.Certificate == "") {
		err = fmt.Errorf("request rejected: %s", reason(out, secret))
	}
	if err != nil {
		return nil, fmt.Errorf("signing at %s/%s: %w", p.config.Address, path, err)
	}
	chain, err := trust.ParseCertificates([]byte(result.Certificate))
	if err != nil {
		return nil, fmt.Errorf("invalid response: %w", err)
	}
	if p.config.Chain == "" {
		return chain, nil
	}
	above, err := https.Certificates(p.config.Chain)
	if err != nil {
		return nil, fmt.Errorf("reading chainFile: %w", err)
	}
	return append(chain, above...), nil
}

// reason joins the error messages of a response, with the auth key redacted.
func reason(r api.Response, secret string) string {
	all := collect.Map(r.Errors, func(e api.ResponseMessage) string { return e.Message })
	if len(all) == 0 {
		return "no reason given"
	}
	return https.Clean(strings.Join(all, "; "), secret)
}

// provider reads the auth key. The secret is the key as written in the file, for redaction.
func (p *Parent) provider() (provider auth.Provider, secret string, err error) {
	if secret, err = keys.ReadSecret("cfssl auth key file", p.config.KeyFile); err != nil {
		return nil, "", err
	}
	secret = strings.TrimSpace(secret)
	// Check before auth.New, which would resolve "env:" and "file:" and quote part of an invalid key in its error.
	key, err := hex.DecodeString(secret)
	if err != nil {
		return nil, "", fmt.Errorf("cfssl auth key file %s must contain the key in hex", p.config.KeyFile)
	}
	if len(key) < minKey {
		return nil, "", fmt.Errorf(
			"cfssl auth key in %s is too short: %d bytes (minimum %d); generate one with `openssl rand -hex 32`",
			p.config.KeyFile, len(key), minKey)
	}
	provider, err = auth.New(secret, nil)
	return provider, secret, err
}
