package dnsnames

import (
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"time"

	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/kube"
)

// This file stores each cluster's reserved names on disk. If a cluster's API server is lost, the pods of the other
// clusters thus still get their names, also after a restart of the server.

// maxStored limits the size of the file, in bytes.
const maxStored = 16 << 20

// storedNames is the file with a cluster's reserved names. The cluster's lock guards names.
type storedNames struct {
	file   string // empty if the server has one cluster
	logger *slog.Logger
	opened time.Time
	names  reserved // nil until they are loaded or all kinds are listed
}

// restore loads the names that an earlier process has stored in file, and makes store write to that file.
func (c *cluster) restore(file string, logger *slog.Logger) {
	c.stored = storedNames{file: file, logger: logger, opened: time.Now()}
	var names reserved
	data, err := infile.Read(file, maxStored)
	if err == nil {
		err = json.Unmarshal(data, &names)
	}
	if err == nil {
		c.stored.names = names
	} else if !errors.Is(err, fs.ErrNotExist) {
		logger.Warn("cannot load a cluster's reserved DNS names; no names are issued until it is read",
			"file", file, "reason", err.Error())
	}
}

// store replaces the stored names once all kinds are listed. The caller holds mu.
func (c *cluster) store() {
	s := &c.stored
	if s.file == "" || len(c.called) < len(kube.CallerKinds) || (s.names != nil && maps.Equal(s.names, c.reserved)) {
		return
	}
	s.names = c.reserved
	data, _ := json.Marshal(s.names) // strings always encode
	if err := durable.Replace(s.file, data, 0o600); err != nil {
		s.logger.Warn("cannot store a cluster's reserved DNS names", "file", s.file, "reason", err.Error())
	}
}

// lostButKnown reports whether the API server cannot be reached, and its reserved names were known before. It is false
// during the first clusters.StartupWait, in which the cluster may still answer.
func (c *cluster) lostButKnown(now time.Time) bool {
	lag, listed := c.Pods.Lag(now)
	c.mu.RLock()
	defer c.mu.RUnlock()
	lost := lag > 0 || !listed
	return c.stored.names != nil && lost && now.Sub(c.stored.opened) >= clusters.StartupWait
}
