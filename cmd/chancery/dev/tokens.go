package dev

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/trust"
)

const (
	tokenIssuer = "https://chancery.dev.local"
	tokenTTL    = 10 * time.Minute
)

// audiences are those that the server accepts.
var audiences = []string{"istio-ca", "chancery"}

// tokens signs Kubernetes-style service account tokens. The server verifies them with a JWKS file, as for a real
// cluster.
type tokens struct {
	signer jose.Signer
	public jose.JSONWebKey
}

// openTokens reads or generates the signing key, and writes its public key as a JWKS.
func openTokens(keyFile, jwksFile string) (*tokens, error) {
	t, err := readTokens(keyFile)
	if errors.Is(err, fs.ErrNotExist) {
		if err := generateKey(keyFile); err != nil {
			return nil, fmt.Errorf("generating token key: %w", err)
		}
		t, err = readTokens(keyFile)
	}
	if err != nil {
		return nil, err
	}
	set, err := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{t.public}})
	if err != nil {
		return nil, fmt.Errorf("token key: %w", err)
	}
	return t, process.ReplaceFile(jwksFile, set, 0o600)
}

func generateKey(file string) error {
	key, err := ca.GenerateKey(ca.P256)
	if err != nil {
		return err
	}
	data, err := trust.EncodeKey(key)
	if err != nil {
		return err
	}
	return process.ReplaceFile(file, data, 0o600)
}

// readTokens reads the signing key.
func readTokens(keyFile string) (*tokens, error) {
	data, err := infile.Read(keyFile, trust.MaxPEMBytes)
	if err != nil {
		return nil, fmt.Errorf("reading token key: %w", err)
	}
	parsed, err := trust.ParseKey(data)
	if err != nil {
		return nil, fmt.Errorf("reading token key %s: %w", keyFile, err)
	}
	key, ok := parsed.(*ecdsa.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("token key %s is a %T; expected P-256", keyFile, parsed)
	}
	public := jose.JSONWebKey{Key: &key.PublicKey, Algorithm: string(jose.ES256), Use: "sig"}
	thumb, err := public.Thumbprint(crypto.SHA256)
	if err != nil {
		return nil, fmt.Errorf("token key: %w", err)
	}
	public.KeyID = hex.EncodeToString(thumb[:8])
	opts := (&jose.SignerOptions{}).WithHeader("kid", public.KeyID)
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: key}, opts)
	if err != nil {
		return nil, fmt.Errorf("token key: %w", err)
	}
	return &tokens{signer, public}, nil
}

// token signs a token for a service account of the dev namespace.
func (t *tokens) token(account string) (string, error) {
	return t.sign(namespace, account, audiences, tokenTTL)
}

func (t *tokens) sign(namespace, account string, audience []string, ttl time.Duration) (string, error) {
	now := time.Now()
	registered := jwt.Claims{
		Issuer: tokenIssuer, Subject: "system:serviceaccount:" + namespace + ":" + account,
		Audience: audience,
		IssuedAt: jwt.NewNumericDate(now), NotBefore: jwt.NewNumericDate(now),
		Expiry: jwt.NewNumericDate(now.Add(ttl)), ID: rand.Text(),
	}
	// These are the claims of a token that is bound to no pod.
	kubernetes := map[string]any{"kubernetes.io": map[string]any{
		"namespace": namespace, "serviceaccount": map[string]string{"name": account, "uid": "dev-" + account},
	}}
	signed, err := jwt.Signed(t.signer).Claims(registered).Claims(kubernetes).Serialize()
	if err != nil {
		return "", fmt.Errorf("signing token: %w", err)
	}
	return signed, nil
}

// keepFile keeps a valid token in a file, for trying other clients. Only the first write must succeed: the server and
// the agent do not need the file, so a full disk should not stop them.
func (t *tokens) keepFile(ctx context.Context, path, account string, logger *slog.Logger) error {
	if err := t.writeFile(path, account); err != nil {
		return err
	}
	for range clock.Ticks(ctx, tokenTTL/10) {
		if err := t.writeFile(path, account); err != nil {
			logger.Warn("failed to refresh the token file", "reason", err.Error())
		}
	}
	return nil
}

func (t *tokens) writeFile(path, account string) error {
	token, err := t.token(account)
	if err == nil {
		err = process.ReplaceFile(path, []byte(token), 0o600)
	}
	if err != nil {
		return fmt.Errorf("writing token file %s: %w", path, err)
	}
	return nil
}
