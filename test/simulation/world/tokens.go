package world

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/internal/clock"
)

// tokenRefresh is how often token files are replaced. A token lasts an hour.
const tokenRefresh = 20 * time.Minute

// tokens are the service-account tokens that a kubelet would keep fresh.
type tokens struct {
	mu    sync.Mutex
	files map[string]func() string // by path
}

// Token returns a new token of a pod. The account is NAMESPACE/NAME. Every CA accepts it.
func (w *World) Token(account, pod string) (token string) {
	namespace, name, _ := strings.Cut(account, "/")
	w.APIClock.Do(func() {
		token = tokentest.Sign(w.T, "p256", "p256", jose.ES256, tokentest.Claims(
			tokentest.Set("sub", "system:serviceaccount:"+namespace+":"+name), tokentest.SetKube("namespace", namespace),
			tokentest.SetKube("serviceaccount", tokentest.Object{"name": name, "uid": name}),
			tokentest.SetKube("pod", tokentest.Object{"name": pod, "uid": pod}),
			tokentest.SetKube("node", tokentest.Object{"name": NodeOf(pod), "uid": NodeOf(pod)}),
		))
	})
	return token
}

// NodeOf returns the name of a pod's node. Each pod has its own.
func NodeOf(pod string) string { return "node-" + pod }

// TokenFile returns the path of a file that always has a valid token of an account.
func (w *World) TokenFile(account string) string {
	_, name, _ := strings.Cut(account, "/")
	return w.tokenFile(account, name+"-0")
}

func (w *World) tokenFile(account, pod string) string {
	path := filepath.Join(w.Dir, "tokens", account, pod)
	token := func() string { return w.Token(account, pod) }
	w.tokens.mu.Lock()
	defer w.tokens.mu.Unlock()
	if w.tokens.files == nil {
		w.tokens.files = map[string]func() string{}
		w.Background(w.refreshTokens)
	}
	w.tokens.files[path] = token
	w.Check(writeFile(path, token()))
	return path
}

// RefreshTokens replaces all token files now, as is needed after a change of APIClock.
func (w *World) RefreshTokens() (err error) {
	w.tokens.mu.Lock()
	defer w.tokens.mu.Unlock()
	for path, token := range w.tokens.files {
		err = errors.Join(err, writeFile(path, token()))
	}
	return err
}

func (w *World) refreshTokens(ctx context.Context) error {
	for clock.Sleep(ctx, tokenRefresh) {
		if err := w.RefreshTokens(); err != nil {
			return err
		}
	}
	return nil
}
