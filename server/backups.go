package server

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/backup"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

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

// BackupHistory records when backups are taken from this server, and reports when they stop. It learns their schedule
// from the intervals between them.
type BackupHistory struct {
	domain    trust.Domain // any name of the CA
	lastFile  string       // its time is that of the last backup, and it has the pin of that backup's recovery key
	timesFile string
}

// newBackupHistory returns the history in a state directory.
func newBackupHistory(dir string, td trust.Domain) BackupHistory {
	return BackupHistory{td, filepath.Join(dir, "last-backup"), filepath.Join(dir, "backup-times")}
}

// RecordBackup notes that an export was taken from this server. If that fails, `doctor` keeps asking for a backup.
func (h BackupHistory) RecordBackup(export []byte) {
	if doc, err := backup.UnverifiedDocument(export); err == nil {
		key := doc.Of(h.domain).History().Last().Recovery
		_ = process.ReplaceFile(h.lastFile, []byte(trust.KeyFingerprint(key)), 0o600)
	}
	now := time.Now().UTC()
	times := slices.DeleteFunc(h.times(), now.Before) // drop the times of a clock that was ahead
	if n := len(times); n == 0 || now.Sub(times[n-1]) >= minBackupInterval {
		data, _ := json.Marshal(append(times[max(0, n+1-keptBackupTimes):], now)) // times always encode
		_ = process.ReplaceFile(h.timesFile, data, 0o600)
	}
}

// LastBackup returns the time of this server's last backup, or zero. Unless the pin of a recovery key is empty, only a
// backup with that key counts.
func (h BackupHistory) LastBackup(recoveryKey string) time.Time {
	pin, _ := infile.Read(h.lastFile, 1<<10)
	info, err := os.Stat(h.lastFile)
	if err != nil || (recoveryKey != "" && string(pin) != recoveryKey) {
		return time.Time{}
	}
	return info.ModTime()
}

// times returns the times of the latest backups, the oldest first.
func (h BackupHistory) times() (times []time.Time) {
	data, _ := infile.Read(h.timesFile, 1<<16)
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

// problems reports backups that have stopped, unless they continue at another replica.
func (h BackupHistory) problems(others []statusrecord.Record) []health.Finding {
	times := h.times()
	pause, scheduled := longestPause(times)
	least := minIrregularPause
	if scheduled {
		least = minBackupPause
	}
	last := h.LastBackup("")
	if last.IsZero() && len(times) > 0 {
		last = times[len(times)-1]
	}
	for _, n := range others {
		last = clock.Later(last, time.Unix(factsOf(&n).Backup, 0))
	}
	if never := last.Unix() <= 0; never || time.Since(last) <= max(least, pause+pause/2) {
		return nil
	}
	return health.Warn("backup.stopped", "the backups", "have stopped", "the last was at "+text.Time(last))
}
