// Package retention keeps a server's logs from filling its disk. It prunes them by age and by size, reserves space for
// admin actions, and estimates when each disk will be full.
package retention

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/durable"
)

// Config configures the retention of the audit log and the issuance log.
type Config struct {
	// Retention is how long entries are kept, or "forever". Entries of unexpired certificates are always kept. Default
	// 168h.
	Retention string `json:"retention,omitempty"`
	// ProofRetention is how long every checkpoint stays verifiable, or "forever". Daily checkpoints always do. Default
	// 720h.
	ProofRetention string `json:"proofRetention,omitempty"`
	// MaxDiskPercent is how full a disk may get, from 30 to 95, or 100 to prune by age alone. The oldest entries are
	// deleted early to stay below it, except those of unexpired certificates. Default 80, or 100 if `retention` is
	// "forever".
	MaxDiskPercent int `json:"maxDiskPercent,omitempty"`
}

// diskPercent returns how full a disk may get, or 0 if the logs are not pruned by size.
func (c *Config) diskPercent() int {
	c = cmp.Or(c, &Config{})
	if c.MaxDiskPercent == 100 || (c.MaxDiskPercent == 0 && c.Retention == "forever") {
		return 0
	}
	return cmp.Or(c.MaxDiskPercent, 80)
}

// Parse returns the retention, which is the default if c is nil.
func (c *Config) Parse() (issuelog.Retention, error) {
	c = cmp.Or(c, &Config{})
	if n := c.MaxDiskPercent; n != 0 && n != 100 && (n < 30 || n > 95) {
		return issuelog.Retention{}, fmt.Errorf(
			"logs.maxDiskPercent: %d is out of range; give 30 to 95, or 100 to prune by age alone", n)
	}
	entries, entriesErr := parse("logs.retention", cmp.Or(c.Retention, "168h"))
	proofs, proofsErr := parse("logs.proofRetention", cmp.Or(c.ProofRetention, "720h"))
	return issuelog.Retention{Entries: entries, Proofs: proofs}, cmp.Or(entriesErr, proofsErr)
}

func parse(field, text string) (time.Duration, error) {
	if text == "forever" {
		return 0, nil
	}
	d, err := config.Duration(field, text)
	if err == nil && d < time.Second {
		err = fmt.Errorf("%s: %s is too short; give a duration such as 168h, or forever", field, text)
	}
	return d, err
}

// markerSuffix names the file beside the audit log that turns retention on without a Config.
const markerSuffix = ".bounded"

// MarkIfNew turns retention on for a server that has neither an audit log nor a high-water mark yet. Servers that were
// installed without retention never get the marker, so an upgrade deletes nothing.
func MarkIfNew(auditLog, mark string) error {
	for _, path := range []string{auditLog, mark} {
		if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
			return nil
		}
	}
	const text = "While this file exists, the default log retention applies unless the config sets `logs`.\n"
	if err := durable.ReplaceShared(auditLog+markerSuffix, []byte(text), 0o600); err != nil {
		return fmt.Errorf("creating audit log %s: %w", auditLog, err)
	}
	return nil
}
