package server

import (
	"encoding/json"
	"os"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/backup"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// This file records when backups are taken from this server, and reports when they stop. It learns their schedule from
// the intervals between them.

const (
	// keptBackupTimes covers a week of hourly backups during working hours.
	keptBackupTimes = 100
	// minBackupInterval is the shortest interval that is recorded, so that several backups in a row count as one.
	minBackupInterval = 50 * time.Minute
	// minBackupPause is the shortest pause that counts as a stop, as in the alert ChanceryBackupStale.
	minBackupPause = 26 * time.Hour
	// minIrregularPause replaces minBackupPause while no schedule is known. It allows for a weekly one.
	minIrregularPause = 8 * 24 * time.Hour
)

// backupRecord is the file whose time is that of the last backup. It has the pin of that backup's recovery key.
func (s *Settings) backupRecord() string { return s.stateStore.Beside("last-backup") }

// RecordBackup notes that an export was taken from this server. If that fails, `doctor` keeps asking for a backup.
func (s *Settings) RecordBackup(export []byte) {
	if doc, err := backup.UnverifiedDocument(export); err == nil {
		key := doc.Of(s.domain).History().Last().Recovery
		_ = process.ReplaceFile(s.backupRecord(), []byte(trust.KeyFingerprint(key)), 0o600)
	}
	now := time.Now().UTC()
	times := slices.DeleteFunc(s.backupTimes(), now.Before) // drop the times of a clock that was ahead
	if n := len(times); n == 0 || now.Sub(times[n-1]) >= minBackupInterval {
		data, _ := json.Marshal(append(times[max(0, n+1-keptBackupTimes):], now)) // times always encode
		_ = process.ReplaceFile(s.backupTimesFile(), data, 0o600)
	}
}

// LastBackup returns the time of this server's last backup, or zero. Unless the pin of a recovery key is empty, only a
// backup with that key counts.
func (s *Settings) LastBackup(recoveryKey string) time.Time {
	pin, _ := infile.Read(s.backupRecord(), 1<<10)
	info, err := os.Stat(s.backupRecord())
	if err != nil || (recoveryKey != "" && string(pin) != recoveryKey) {
		return time.Time{}
	}
	return info.ModTime()
}

func (s *Settings) backupTimesFile() string { return s.stateStore.Beside("backup-times") }

// backupTimes returns the times of the latest backups, the oldest first.
func (s *Settings) backupTimes() (times []time.Time) {
	data, _ := infile.Read(s.backupTimesFile(), 1<<16)
	_ = json.Unmarshal(data, &times) // the next backup replaces a damaged file
	return times
}

// longestPause returns the longest interval between backups. They count as scheduled if at least three intervals, and
// at least a third of all, are within 10% of each other.
func longestPause(times []time.Time) (longest time.Duration, scheduled bool) {
	var pauses []time.Duration
	for i := 1; i < len(times); i++ {
		pauses = append(pauses, times[i].Sub(times[i-1]))
	}
	slices.Sort(pauses)
	alike := max(3, len(pauses)/3)
	for i := alike - 1; i < len(pauses); i++ {
		scheduled = scheduled || pauses[i]-pauses[i+1-alike] <= pauses[i]/10
	}
	return slices.Max(append(pauses, 0)), scheduled
}

// backupProblems reports backups that have stopped, unless they continue at another replica.
func (s *core) backupProblems() []health.Finding {
	times := s.settings.backupTimes()
	pause, scheduled := longestPause(times)
	least := minIrregularPause
	if scheduled {
		least = minBackupPause
	}
	last := s.settings.LastBackup("")
	if last.IsZero() && len(times) > 0 {
		last = times[len(times)-1]
	}
	for _, n := range s.statusRecords.Others() {
		last = clock.Later(last, time.Unix(factsOf(&n).Backup, 0))
	}
	if never := last.Unix() <= 0; never || time.Since(last) <= max(least, pause+pause/2) {
		return nil
	}
	return health.Warn("backup.stopped", "the backups", "have stopped", "the last was at "+text.Time(last))
}
