package agent

import (
	"bytes"
	"context"
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/strictjson"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/rotate"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

const (
	// cacheContext is the associated data of the encrypted file. It names the format; do not reword it.
	cacheContext = "chancery agent cache 1"
	// maxCache has room for the CRLs, and for MaxNodePods chains of five ML-DSA-87 certificates as they are encoded.
	maxCache = 96 << 20
	// cacheInterval is the minimum time between two writes for changed SVIDs.
	cacheInterval = 500 * time.Millisecond
)

// svidCache keeps SVIDs, their keys, and the roots and CRLs in one encrypted file, so that a restarted agent can serve
// without a server. A cache that cannot be used is ignored. Without a sealer, it keeps only the roots and CRLs.
type svidCache struct {
	file *client.CacheFile
	// full is a second file, for the update's full CRLs. They are too large to write again with each new SVID. They are
	// signed, so the file is not encrypted.
	full   *client.CacheFile
	sealer *keys.Sealer
	source cacheSource

	mu      sync.Mutex // guards update and fullSum, and serializes writes
	fullSum []byte     // identifies the content of full; nil if the update has no full CRLs
	update  []byte     // an encoded SyncUpdate with the current roots and CRLs
}

// cacheSource is a *sidecar, a *node or a *machine.
type cacheSource interface {
	// cacheEntries returns what to save, and a channel that is closed when it changes.
	cacheEntries() ([]cacheEntry, <-chan struct{})
}

// cacheContent is the JSON of the cache file, before encryption.
type cacheContent struct {
	Update  []byte       `json:"update"`
	Entries []cacheEntry `json:"entries"`
	FullSum []byte       `json:"fullCRLs,omitempty"`
}

// cacheEntry is one identity with its SVID, if it has one. A machine's entries have Registration, and a node's have
// Pod.
type cacheEntry struct {
	Registration *registrationSpec `json:"registration,omitempty"`
	Pod          *podSpec          `json:"pod,omitempty"`
	Chain        [][]byte          `json:"chain,omitempty"`
	Key          []byte            `json:"key,omitempty"` // PKCS #8
	Received     time.Time         `json:"received,omitzero"`
	// Registered holds the SVIDs of a pod's registrations, by path.
	Registered map[string]*cacheEntry `json:"registered,omitempty"`

	id *trust.Identity // the source of Chain, Key and Received when saving; may be nil
}

// openCache returns the configured cache. If none is configured, the result stores only the roots and CRLs, beside the
// bundle file: a restarted agent may reach a replica that has missed a revocation.
func openCache(s *Settings, source cacheSource, logger *slog.Logger) (_ *svidCache, err error) {
	c := &svidCache{source: source}
	path := s.Bundle + suffixUpdate
	what := "the stored CRLs"
	if s.Cache != nil {
		path = s.Cache.File
		what = "the SVID cache"
		c.sealer, err = cacheSealer(s.Cache)
		if err != nil {
			return nil, fmt.Errorf("cache.keyFile: %w", err)
		}
	}
	file := func(path string) *client.CacheFile {
		return &client.CacheFile{Path: path, Logger: logger, ReadFailed: "ignoring " + what, Lost: "cannot write " + what}
	}
	c.file = file(path)
	c.full = file(path + ".crls")
	return c, nil
}

// cacheSealer loads the cache's key. If that is missing or damaged, it returns a new one, and stores it if it can.
// It never overwrites a file with content, because the config may name the wrong one.
func cacheSealer(c *CacheConfig) (*keys.Sealer, error) {
	sealer, err := keys.LoadSealer(c.KeyFile)
	info, statErr := os.Stat(c.KeyFile)
	regular := statErr == nil && info.Mode().IsRegular() && !errors.Is(err, fs.ErrPermission)
	// The file counts as a damaged key if it is empty, or if it is private like a key file and still does not load.
	damaged := err != nil && regular && (info.Size() == 0 || keys.Private(info))
	if !damaged && !errors.Is(err, fs.ErrNotExist) {
		return sealer, err
	}
	durable.RemoveBounded(c.File) // unreadable without its key, which is normal after a reboot
	key := keys.NewSealingKey()
	err = durable.Bounded(c.KeyFile, func() error {
		if info, err := os.Stat(c.KeyFile); err == nil && info.Size() > 0 {
			_, err = keys.LoadSealer(c.KeyFile)
			return err
		}
		if err := sys.MkdirAll(filepath.Dir(c.KeyFile), 0o700); err != nil {
			return err
		}
		return durable.Replace(c.KeyFile, []byte(key+"\n"), 0o600)
	})
	if err != nil && !damaged && !durable.Faulty(err) {
		return nil, err
	}
	return keys.ParseSealer(key, c.KeyFile)
}

// load returns the cached bundle and entries, or nothing.
func (c *svidCache) load(verifier *client.Client) (bundle *trust.Bundle, entries []cacheEntry) {
	c.file.Read(maxCache, func(plain []byte) (err error) {
		if c.sealer != nil {
			if plain, err = c.sealer.Open(bytes.TrimSuffix(plain, []byte("\n")), cacheContext); err != nil {
				return err
			}
		}
		var content cacheContent
		if err := strictjson.Unmarshal(plain, &content); err != nil {
			return err
		}
		update := new(chanceryv1.SyncUpdate)
		if err := proto.Unmarshal(content.Update, update); err != nil {
			return err
		}
		update.FullCrls, err = c.loadFull(content.FullSum)
		if err != nil {
			return err
		}
		if bundle, err = verifier.Restore(update); err == nil {
			c.update = content.Update
			c.fullSum = content.FullSum
			entries = content.Entries
		}
		return err
	})
	return bundle, entries
}

// sumOf returns the SHA-256 hash of a list of CRLs, or nil if the list is empty.
func sumOf(crls [][]byte) []byte {
	if len(crls) == 0 {
		return nil
	}
	h := sha256.New()
	for _, der := range crls {
		h.Write(der) // DER is self-delimiting
	}
	return h.Sum(nil)
}

// loadFull returns the full CRLs with the given sum.
func (c *svidCache) loadFull(sum []byte) ([][]byte, error) {
	u := new(chanceryv1.SyncUpdate)
	if sum != nil {
		c.full.Read(maxCache, func(data []byte) error {
			return proto.Unmarshal(bytes.TrimSuffix(data, []byte("\n")), u)
		})
	}
	if !bytes.Equal(sumOf(u.GetFullCrls()), sum) {
		return nil, fmt.Errorf("%s does not have the CRLs that belong to it", c.full.Path)
	}
	return u.GetFullCrls(), nil
}

// restore gives a manager the cached SVID if it is still valid.
func (e *cacheEntry) restore(k *IdentityManager, bundle *trust.Bundle) {
	if len(e.Chain) == 0 {
		return
	}
	chain, chainErr := client.ParseCertificates(e.Chain)
	key, keyErr := x509.ParsePKCS8PrivateKey(e.Key)
	err := errors.Join(chainErr, keyErr)
	if signer, ok := key.(crypto.Signer); ok && err == nil {
		err = k.Restore(rotate.Issued{Chain: chain, Bundle: bundle}, signer, e.Received)
	}
	if err != nil {
		k.logger.Info("discarding a cached SVID", "reason", err.Error())
	}
}

// setUpdate saves new roots and CRLs. It runs before the server gets their acknowledgement, so a crash cannot bring
// back CRLs that an admin was told had been replaced.
func (c *svidCache) setUpdate(u *chanceryv1.SyncUpdate) {
	update, _ := proto.Marshal(&chanceryv1.SyncUpdate{ // it was just unmarshaled
		Bundle: u.GetBundle(), SignedBundle: u.GetSignedBundle(), Crls: u.GetCrls(), Issuers: u.GetIssuers(),
		RootCrls: u.GetRootCrls(), FileCrls: u.GetFileCrls(), ShorterCrls: u.GetShorterCrls(),
		Closures: u.GetClosures(),
	})
	sum := sumOf(u.GetFullCrls())
	c.mu.Lock()
	sameFull := bytes.Equal(c.fullSum, sum)
	if sum == nil {
		durable.RemoveBounded(c.full.Path)
	} else if !sameFull { // if this fails, the sum invalidates the cache
		c.full.Write(func() ([]byte, error) { return proto.Marshal(&chanceryv1.SyncUpdate{FullCrls: u.GetFullCrls()}) })
	}
	same := sameFull && bytes.Equal(c.update, update)
	c.update = update
	c.fullSum = sum
	c.mu.Unlock()
	if !same {
		c.save()
	}
}

// save writes the file, and returns a channel that is closed when it is out of date.
func (c *svidCache) save() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	entries, changed := c.source.cacheEntries()
	if c.update != nil { // no cache is safer than one with old CRLs
		c.file.WriteOrRemove(func() ([]byte, error) { return c.encode(entries) })
	}
	return changed
}

// fill sets the stored fields from id.
func (e *cacheEntry) fill() (err error) {
	if e.id != nil {
		e.Chain = pki.DER(e.id.Chain)
		e.Received = e.id.ReceivedAt
		e.Key, err = x509.MarshalPKCS8PrivateKey(e.id.Key)
	}
	for _, r := range e.Registered {
		err = errors.Join(err, r.fill())
	}
	return err
}

// encode returns the content of the cache file. Without a sealer, it leaves out the entries, which hold private keys.
func (c *svidCache) encode(entries []cacheEntry) ([]byte, error) {
	if c.sealer == nil {
		return json.Marshal(cacheContent{Update: c.update, FullSum: c.fullSum})
	}
	for i := range entries {
		if err := entries[i].fill(); err != nil {
			return nil, err
		}
	}
	plain, err := json.Marshal(cacheContent{c.update, entries, c.fullSum})
	if err != nil {
		return nil, err
	}
	return c.sealer.Seal(plain, cacheContext), nil
}

// run saves after each change, and once more when ctx is canceled.
func (c *svidCache) run(ctx context.Context) error {
	if c.sealer == nil {
		return nil
	}
	defer c.save()
	for pace := rate.NewLimiter(rate.Every(cacheInterval), 2); pace.Wait(ctx) == nil; {
		clock.Await(ctx, c.save())
	}
	return nil
}
