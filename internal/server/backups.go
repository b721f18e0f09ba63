package server

import (
	"os"
	"time"

	"github.com/chancery-project/chancery/internal/lib/infile"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/state/exportfile"
	"github.com/chancery-project/chancery/trust"
)

// backupRecord is the file whose time is that of the last backup. It has the pin of that backup's recovery key.
func (s *Settings) backupRecord() string { return s.stateStore.Beside("last-backup") }

// RecordBackup notes that an export was taken from this server. If that fails, `doctor` keeps asking for a backup.
func (s *Settings) RecordBackup(export []byte) {
	if doc, err := exportfile.Unverified(export); err == nil {
		key := doc.Of(s.domain).History().Last().Recovery
		_ = process.ReplaceFile(s.backupRecord(), []byte(trust.KeyFingerprint(key)), 0o600)
	}
}

// LastBackup returns the time of this server's last backup, or zero. Unless the pin of a recovery key is empty, only a
// backup with that key counts.
func (s *Settings) LastBackup(recoveryKey string) time.Time {
	pin, _ := infile.Read(s.backupRecord(), 1<<10)
	info, err := os.Stat(s.backupRecord())
	if err != nil || recoveryKey != "" && string(pin) != recoveryKey {
		return time.Time{}
	}
	return info.ModTime()
}
