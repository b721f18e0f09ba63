package issuelog

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io/fs"
	"math"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/task"
)

const (
	expiriesFile = "expiries"
	indexEvery   = 10 * time.Second
	// maxUnsaved is how many bundles a restart may have to index again. The file is replaced as a whole.
	maxUnsaved = 64
	// unknownExpiry stands for a bundle that could not be read, which is then never skipped.
	unknownExpiry = math.MaxInt64
)

// expiries is the index that lets a search for valid certificates skip old bundles, the files of 256 entries each. It
// is immutable. The index is only an optimization: without the index, a search reads them all.
type expiries struct {
	First int64   `json:"first"` // the first bundle that it covers
	Unix  []int64 `json:"unix"`  // for each full bundle, a second by which all its intents have expired
	// Plain is set for each full bundle that is known to have no renewal by certificate.
	Plain []bool `json:"plain"`
	// Last is the hash of the last bundle. It ties the index to this history of the log, which a copy may not share.
	Last []byte `json:"last"`
}

// end returns the number of the first bundle after those that the index covers.
func (x *expiries) end() int64 { return x.First + int64(len(x.Unix)) }

// Expired reports whether every intent in a bundle is known to have expired by t.
func (l *Log) Expired(bundle int64, t time.Time) bool {
	x := l.expiries.Load()
	return bundle >= x.First && bundle < x.end() && x.Unix[bundle-x.First] < t.Unix()
}

// MayHaveRenewals reports whether a bundle may have the intent of a renewal by certificate.
func (l *Log) MayHaveRenewals(bundle int64) bool {
	x := l.expiries.Load()
	return bundle < x.First || bundle >= x.end() || !x.Plain[bundle-x.First]
}

// loadExpiries returns the saved index, or an empty one unless that is intact and belongs to the log.
func (l *Log) loadExpiries() *expiries {
	x := new(expiries)
	err := l.Load(expiriesFile, x)
	if err == nil && x.end() <= l.tree.Size/TileWidth {
		if _, _, hash := l.indexEntry(x.end() - 1); hash != nil && bytes.Equal(hash, x.Last) {
			if len(x.Plain) != len(x.Unix) { // a file without Plain: any bundle may have renewals
				x.Plain = make([]bool, len(x.Unix))
			}
			return x
		}
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		l.logger.Warn("issuance log: rebuilding the index of expiries", "reason", err.Error())
		_ = durable.RemoveFile(l.disk.path(expiriesFile)) // a small log needs none, and would not replace it
	}
	return new(expiries)
}

// keepIndex extends the index until ctx is canceled. The first pass covers whatever the index lacks.
func (l *Log) keepIndex(ctx context.Context) {
	saved := l.expiries.Load().end()
	task.Loop{Every: indexEvery}.Run(ctx, task.Do(func() {
		x := l.index(ctx)
		if x.end() >= saved+maxUnsaved && l.Save(expiriesFile, x) == nil { // a failure only costs time after a restart
			saved = x.end()
		}
	}))
}

// index adds the bundles that have become full, and drops the pruned ones.
func (l *Log) index(ctx context.Context) *expiries {
	x := *l.expiries.Load()
	head, err := ParseCheckpoint([]byte(l.Checkpoint()), l.public)
	if err != nil || x.end() >= head.Size/TileWidth {
		return &x
	}
	if p, err := ReadPruned(l.disk.dir, l.public); err == nil && p.Entries > x.First {
		pruned := min(p.Entries, x.end()) - x.First
		x.Unix = x.Unix[pruned:]
		x.Plain = x.Plain[pruned:]
		x.First = p.Entries
	}
	for x.end() < head.Size/TileWidth && ctx.Err() == nil {
		expiry, plain, hash := l.indexEntry(x.end())
		x.Unix = append(x.Unix, expiry)
		x.Plain = append(x.Plain, plain)
		x.Last = hash
	}
	l.expiries.Store(&x)
	return &x
}

// indexEntry returns the latest expiry in a full bundle, whether it has no renewal by certificate, and its hash. It
// searches the text, and does not decode the entries.
func (l *Log) indexEntry(bundle int64) (last int64, plain bool, hash []byte) {
	data, err := l.readBundle(bundle)
	if err != nil {
		return unknownExpiry, false, nil
	}
	sum := sha256.Sum256(data)
	plain = !audit.HasRenewal(data)
	for range TileWidth {
		entry, rest, complete := CutEntry(data)
		data = rest
		_, value, expires := bytes.Cut(entry, []byte(`"not_after":"`))
		value, _, _ = bytes.Cut(value, []byte(`"`))
		var expiry time.Time
		if !complete || (expires && expiry.UnmarshalText(value) != nil) {
			return unknownExpiry, false, sum[:]
		}
		last = max(last, expiry.Unix())
	}
	return last, plain, sum[:]
}
