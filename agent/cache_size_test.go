package agent

import (
	"crypto/x509"
	"log/slog"
	"path/filepath"
	"slices"
	"testing"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestTheCacheHoldsAFullNodeOfMLDSASVIDs(t *testing.T) {
	dir := t.TempDir()
	config := &CacheConfig{File: filepath.Join(dir, "cache"), KeyFile: filepath.Join(dir, "key")}
	c := pkitest.Must(openCache(&Settings{Config: Config{Cache: config}},
		nil, slog.New(slog.DiscardHandler)))
	x := pkitest.New(t, "any", nil, func(s *pkitest.Spec) { s.Key = pkitest.Must(ca.GenerateKey(ca.MLDSA87)) })
	entry := cacheEntry{id: &trust.Identity{Key: x.Key, Chain: slices.Repeat([]*x509.Certificate{x.Cert}, 5)}}
	size := func(entries int) int { return len(pkitest.Must(c.encode(slices.Repeat([]cacheEntry{entry}, entries)))) }
	each := size(1)
	c.update = make([]byte, trust.MaxCRLBytes+2*trust.MaxSignedBundle)
	if total := size(0) + MaxNodePods*each; total > maxCache {
		t.Errorf("the cache would have %d bytes, and only %d are read", total, maxCache)
	}
}
