package sds

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"io"
	"runtime"
	"sync"
	"weak"

	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/sds/xds"
)

// Secret is one version of a secret: its Name, its Version, and Packed, the marshaled resource. It is immutable.
type Secret = xds.Resource

// SecretCache shares secrets between streams. Each is marshaled once and kept for as long as it is referenced. The zero
// value is ready, and it is safe for concurrent use.
type SecretCache struct {
	mu sync.Mutex // guards made; held while a secret is built, so that it is built once
	// made is keyed by content version and holds weak pointers, so that old private keys do not stay in memory.
	made map[cacheKey]weak.Pointer[Secret]
}

type cacheKey struct{ name, version string }

// Get returns the secret with this name and version, calling build if it is not cached. Get sets its name.
func (c *SecretCache) Get(name, version string, build func() (*tlsv3.Secret, error)) (*Secret, error) {
	key := cacheKey{name, version}
	c.mu.Lock()
	defer c.mu.Unlock()
	if r := c.made[key].Value(); r != nil {
		return r, nil
	}
	made, err := build()
	if err != nil {
		return nil, err
	}
	made.Name = name
	packed, err := anypb.New(made)
	if err != nil {
		return nil, err
	}
	r := &Secret{Name: name, Version: version, Packed: packed}
	c.made = collect.Put(c.made, key, weak.Make(r))
	runtime.AddCleanup(r, c.forget, key)
	return r, nil
}

// forget removes the entry of a secret that was garbage collected, unless the secret was built again since.
func (c *SecretCache) forget(key cacheKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.made[key].Value() == nil {
		delete(c.made, key)
	}
}

// SecretVersion hashes content into a version, so that versions survive an agent restart and a reconnecting proxy is
// not sent what it already has. The layout number must change when the same inputs are rendered differently. Private
// keys are left out, because the certificate identifies its key and versions are logged.
func SecretVersion(what string, parts ...[]byte) string {
	const layout = "1:"
	h := sha256.New()
	io.WriteString(h, layout+what)
	for _, p := range parts {
		var n [8]byte
		binary.BigEndian.PutUint64(n[:], uint64(len(p)))
		h.Write(n[:])
		h.Write(p)
	}
	return hex.EncodeToString(h.Sum(nil)[:16])
}

// SecretVersionOf returns the version of a set of secrets.
func SecretVersionOf(rs []*Secret) string {
	if len(rs) == 1 {
		return rs[0].Version
	}
	h := sha256.New()
	for _, r := range rs {
		fmt.Fprintf(h, "%q %s\n", r.Name, r.Version)
	}
	return hex.EncodeToString(h.Sum(nil)[:16])
}
