package selector

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/sys"
)

// DefaultMaxBinarySize is the size of the largest binary that is hashed.
const DefaultMaxBinarySize = 1 << 30

const (
	maxHashes = 1024 // a cache that has this many entries is emptied
	// settleTime exceeds the resolution of file times. A file that changed more recently could change again and keep
	// its change time, so nothing about it is cached.
	settleTime = 2 * time.Second
)

// fileVersion identifies the contents of a file. Unlike the modification time, the change time cannot be set.
type fileVersion struct {
	id            sys.FileID
	size, changed int64
}

// versionOf returns a file's version, and whether its next change is certain to give it another one.
func versionOf(info os.FileInfo) (_ fileVersion, settled bool) {
	id, _ := sys.IDOf(info)
	changed, ok := changeTime(info)
	return fileVersion{id, info.Size(), changed.UnixNano()}, ok && time.Since(changed) >= settleTime
}

// hashCache holds the hashes of binaries. Concurrent requests for one binary share a single read.
type hashCache struct {
	mu     sync.Mutex
	hashes map[fileVersion]func() (string, error)
}

// of returns the SHA-256 hash of a file, in hexadecimal.
func (c *hashCache) of(path string, limit int64) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", unreadable(err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return "", unreadable(err)
	}
	if info.Size() > limit {
		return "", &Error{ReasonBinaryTooLarge,
			fmt.Errorf("the binary has %d bytes; the limit for hashing is %d", info.Size(), limit)}
	}
	read := func() (string, error) {
		h := sha256.New()
		if _, err := io.CopyN(h, f, info.Size()); err != nil {
			return "", unreadable(err)
		}
		return hex.EncodeToString(h.Sum(nil)), nil
	}
	version, settled := versionOf(info)
	if !settled {
		return read()
	}
	hash, err := c.entry(version, read)()
	if err != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.hashes, version)
	}
	return hash, err
}

// entry returns the function that yields a version's hash. For a new version, that function calls read, once.
func (c *hashCache) entry(version fileVersion, read func() (string, error)) func() (string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hashes[version] == nil {
		if c.hashes == nil || len(c.hashes) >= maxHashes {
			c.hashes = map[fileVersion]func() (string, error){}
		}
		c.hashes[version] = sync.OnceValues(read)
	}
	return c.hashes[version]
}
