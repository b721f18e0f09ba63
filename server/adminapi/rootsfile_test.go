package adminapi

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"log/slog"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func bundleOf(t *testing.T, n int) *trust.Bundle {
	t.Helper()
	td, err := trust.ParseDomain("cluster.local")
	if err != nil {
		t.Fatal(err)
	}
	var roots []*x509.Certificate
	for range n {
		key, err := ca.GenerateKey(ca.P256)
		if err != nil {
			t.Fatal(err)
		}
		template := &x509.Certificate{SerialNumber: big.NewInt(1), NotBefore: time.Now(), NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}
		root := pkitest.Sign(template, template, key.Public(), key)
		roots = append(roots, root)
	}
	b, err := trust.NewBundle(td, uint64(n), roots)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// TestRootsFileFollows checks that the roots file is created, and rewritten only when the roots change, including at
// shutdown. A failed write is retried and logged once.
func TestRootsFileFollows(t *testing.T) {
	one := bundleOf(t, 1)
	two := bundleOf(t, 2)
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "roots.pem")
		var log bytes.Buffer
		var now atomic.Pointer[trust.Bundle]
		var fails atomic.Bool
		var writes atomic.Int64
		now.Store(one)
		r := RootsFile{
			Path: path, Logger: slog.New(slog.NewTextHandler(&log, nil)), Bundle: func() (*trust.Bundle, error) { return now.Load(), nil },
			Write: func() error {
				writes.Add(1)
				if fails.Load() {
					return errors.New("no space left")
				}
				return os.WriteFile(path, now.Load().PEM(), 0o644)
			},
		}
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- r.Run(ctx) }()
		look := func(want *trust.Bundle, count int64) {
			t.Helper()
			synctest.Sleep(3 * rootsPollInterval)
			if have, err := os.ReadFile(path); err != nil || !bytes.Equal(have, want.PEM()) || writes.Load() != count {
				t.Errorf("%d bytes, %d writes, %v; want %d bytes, %d writes", len(have), writes.Load(), err, len(want.PEM()), count)
			}
		}
		look(one, 1)
		now.Store(two)
		look(two, 2)
		fails.Store(true)
		now.Store(one)
		look(two, 5)
		fails.Store(false)
		look(one, 6)
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		if n := strings.Count(log.String(), "no space left"); n != 1 {
			t.Errorf("it is said %d times:\n%s", n, log.String())
		}
	})
}

// The rotation of a compromised root can finish between two polls.
func TestRootsFileFollowsTheDocumentAtOnce(t *testing.T) {
	one := bundleOf(t, 1)
	two := bundleOf(t, 2)
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "roots.pem")
		var now atomic.Pointer[trust.Bundle]
		var changed notify.Signal
		now.Store(one)
		go RootsFile{
			Path: path, Logger: slog.New(slog.DiscardHandler), Changed: changed.Next,
			Bundle: func() (*trust.Bundle, error) { return now.Load(), nil },
			Write:  func() error { return os.WriteFile(path, now.Load().PEM(), 0o644) },
		}.Run(t.Context())
		synctest.Wait()
		now.Store(two)
		changed.Notify()
		synctest.Wait()
		if got, err := os.ReadFile(path); !bytes.Equal(got, two.PEM()) {
			t.Errorf("the file has the previous roots; %v", err)
		}
	})
}
