package doctor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/internal/text"
)

// checkDisks checks the free space of each file system that the server writes to.
func (e *exam) checkDisks(context.Context) {
	c := e.settings.Config
	seen := map[uint64]bool{}
	for _, p := range []struct{ what, path string }{
		{"audit log", c.AuditLog},
		{"issuance log", c.IssuanceLog},
		{"state", c.State.SQLite},
		{"server directory", c.State.Dir},
		{"key directory", c.Keys.Dir},
	} {
		if p.path == "" {
			continue
		}
		path, err := nearestExisting(p.path)
		var disk sys.Disk
		if err == nil {
			disk, err = sys.DiskOf(path)
		}
		if err != nil {
			e.unchecked("disk of "+p.path, err)
			continue
		}
		if !seen[disk.Device] {
			seen[disk.Device] = true
			e.findings = append(e.findings, judgeFreeSpace("disk of "+p.what+" "+p.path, disk)...)
		}
	}
}

// Free space is low, or critical, below a number of bytes or below 1/fraction of the disk, whichever is less.
const (
	lowBytes, lowFraction           = 1 << 30, 10
	criticalBytes, criticalFraction = 100 << 20, 50
)

// judgeFreeSpace reports a disk that is short of bytes or of inodes.
func judgeFreeSpace(subject string, d sys.Disk) []health.Finding {
	problem := fmt.Sprintf("has %s left of %s", text.Bytes(d.Available), text.Bytes(d.Size))
	severity := health.OK
	switch {
	case d.Available < min(criticalBytes, d.Size/criticalFraction):
		severity = health.Critical
	case d.Available < min(lowBytes, d.Size/lowFraction):
		severity = health.Warning
	}
	if d.Inodes > 0 && severity == health.OK { // some file systems do not count them
		problem = fmt.Sprintf("has %s left of %d", text.Count(d.FreeInodes, "inode"), d.Inodes)
		switch {
		case d.FreeInodes < d.Inodes/100:
			severity = health.Critical
		case d.FreeInodes < d.Inodes/20:
			severity = health.Warning
		}
	}
	if severity == health.OK {
		return nil
	}
	return []health.Finding{health.Found("disk.low", severity, subject, "%s", problem)}
}

// nearestExisting returns the path, or its nearest ancestor that exists.
func nearestExisting(path string) (string, error) {
	for {
		_, err := os.Stat(path)
		if !errors.Is(err, fs.ErrNotExist) {
			return path, err
		}
		up := filepath.Dir(path)
		if up == path {
			return "", err
		}
		path = up
	}
}

// isVolatile reports whether a path is on an in-memory file system. The file need not exist.
func isVolatile(path string) (bool, error) {
	path, err := nearestExisting(path)
	if err != nil {
		return false, err
	}
	disk, err := sys.DiskOf(path)
	return disk.InMemory, err
}
