package vault

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/parent/https"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/text"
)

const maxJWT = 16 << 10

// refusedPause is how long a refused secret ID is not sent again. By default, Vault locks an AppRole after five failed
// logins, and forgets them after 15 minutes without one. This leaves that gap even if two parents share the role.
// The other auth methods here have no lockout.
const refusedPause = 35 * time.Minute

// refusal is a login that Vault has refused.
type refusal struct {
	secret string
	until  time.Time
	err    error
}

// token returns a Vault token and a function to call when it is no longer needed.
func (p *Parent) token(ctx context.Context) (string, func(), error) {
	if p.config.TokenFile != "" {
		token, err := readSecret("Vault token file", p.config.TokenFile)
		return token, func() {}, err
	}
	l, err := p.credentials()
	if err != nil {
		return "", nil, err
	}
	var out struct {
		Auth struct {
			Token string `json:"client_token"`
		} `json:"auth"`
	}
	path := "v1/auth/" + l.mount + "/login"
	if err := p.call(ctx, path, "", l.body, &out); err != nil {
		refused := hasStatus(err, http.StatusBadRequest, http.StatusForbidden)
		err = fmt.Errorf("logging in at %s/%s%s: %s", p.config.Address, path, l.as, https.Clean(err.Error(), l.secret))
		if a := p.config.AppRole; a != nil && refused {
			until := time.Now().Add(refusedPause)
			err = fmt.Errorf("%w; the secret ID is invalid, or failed logins have locked the role; to avoid a lockout, "+
				"the next login waits until %s changes, or until %s", err, a.SecretIDFile, text.Time(until))
			p.refused.Store(&refusal{l.secret, until, err})
		}
		return "", nil, err
	}
	if out.Auth.Token == "" {
		return "", nil, fmt.Errorf("logging in at %s/%s: response contains no token", p.config.Address, path)
	}
	return out.Auth.Token, func() { p.revoke(ctx, out.Auth.Token) }, nil
}

// login is a request to an auth method.
type login struct {
	mount  string
	body   map[string]string
	as     string // for errors
	secret string // redacted from errors
}

// credentials reads the files of the configured auth method. It fails for a secret ID that was lately refused.
func (p *Parent) credentials() (login, error) {
	if a := p.config.AppRole; a != nil {
		id, err := readSecret("Vault secret ID file", a.SecretIDFile)
		if r := p.refused.Load(); r != nil && r.secret == id && time.Now().Before(r.until) {
			return login{}, r.err
		}
		return login{mount: a.Mount, body: map[string]string{"role_id": a.RoleID, "secret_id": id}, secret: id}, err
	}
	if c := p.config.Cert; c != nil {
		return login{mount: c.Mount, body: map[string]string{"name": c.Role}}, nil
	}
	k := p.config.Kubernetes
	jwt, err := readJWT(k.TokenFile)
	return login{k.Mount, map[string]string{"role": k.Role, "jwt": jwt}, " as role " + k.Role, jwt}, err
}

// readSecret reads a private file, and trims spaces, with which no token or secret ID begins or ends.
func readSecret(what, path string) (string, error) {
	secret, err := keys.ReadSecret(what, path)
	return strings.TrimSpace(secret), err
}

// revoke revokes a token obtained by logging in. If that fails, the token expires by itself.
func (p *Parent) revoke(ctx context.Context, token string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	_ = p.call(ctx, "v1/auth/token/revoke-self", token, struct{}{}, nil)
}

// readJWT reads a projected service-account token. The kubelet sets its mode.
func readJWT(path string) (string, error) {
	data, err := infile.Read(path, maxJWT)
	_, tooLarge := errors.AsType[*infile.TooLargeError](err)
	content, notText := infile.Text(data)
	switch token := strings.TrimSpace(content); {
	case notText != nil:
		return "", fmt.Errorf("%s: %w", path, notText)
	case err != nil && !tooLarge:
		return "", fmt.Errorf("reading service-account token: %w", err)
	case token == "" || strings.ContainsAny(token, " \r\n"):
		return "", fmt.Errorf("%s must contain a single token", path)
	default:
		return token, nil
	}
}
