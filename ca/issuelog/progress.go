package issuelog

import "time"

// Progress is a log's status, for monitoring.
type Progress struct {
	Size       int64     // entries, those on their way into the tree included
	Covered    int64     // entries that the last checkpoint covers
	Checkpoint time.Time // when that was made
	Sequenced  time.Time // when all entries were last covered; zero before
	Err        error     // why entries cannot be written; nil if they can
	Failed     error     // why the last checkpoint could not be made; nil if it was
}

// record records that a checkpoint covers all entries.
func (p *Progress) record(size int64, now time.Time) {
	if size != p.Covered {
		p.Checkpoint = now
	}
	p.Covered = size
	p.Sequenced = now
}

// Progress returns the log's status. It does not wait for the disk.
func (l *Log) Progress() Progress {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.progress
	p.Size = l.next
	p.Err = l.writeError()
	p.Failed = l.sequenceFail
	return p
}
