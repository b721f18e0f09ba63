package health

import (
	"time"

	"github.com/chancery-project/chancery/internal/text"
)

// AuditLog is the state of the audit log.
type AuditLog struct {
	Path  string `json:"path"`
	Bytes int64  `json:"bytes"`
	Error string `json:"error,omitempty"`
	Moved bool   `json:"moved,omitempty"`
}

// IssuanceLog is the state of the issuance log.
type IssuanceLog struct {
	Dir             string     `json:"dir"`
	Size            int64      `json:"entries"`
	Covered         int64      `json:"entriesUnderCheckpoint"`
	Checkpoint      *time.Time `json:"checkpoint,omitempty"`
	Sequenced       *time.Time `json:"sequenced,omitempty"` // when all entries were last under a checkpoint
	Error           string     `json:"error,omitempty"`
	CheckpointError string     `json:"checkpointError,omitempty"`
}

// judgeAuditLog reports an audit log that cannot be written, or that was moved.
func judgeAuditLog(a *AuditLog) (all []Finding) {
	if a == nil {
		return nil
	}
	if a.Error != "" {
		all = append(all, Found("audit-log.failed", Critical, "audit log "+a.Path, "cannot be written: %s", a.Error))
	}
	if a.Moved {
		all = append(all, Found("audit-log.moved", Critical, "audit log "+a.Path,
			"is not the file that the server writes to"))
	}
	return all
}

// judgeIssuanceLog reports an issuance log that cannot be written, or whose checkpoint is late.
func judgeIssuanceLog(l *IssuanceLog, now time.Time) (all []Finding) {
	if l == nil {
		return nil
	}
	subject := "issuance log " + l.Dir
	late := l.Size > l.Covered && l.Sequenced != nil && now.Sub(*l.Sequenced) > Grace("issuance-log.late")
	switch {
	case l.Error != "":
		all = append(all, Found("issuance-log.failed", Critical, subject, "cannot be written: %s", l.Error))
	case l.CheckpointError != "":
		all = append(all, Found("issuance-log.late", Warning, subject, "has %s waiting for a checkpoint: %s",
			text.Count(l.Size-l.Covered, "entry"), l.CheckpointError))
	case late:
		all = append(all, Found("issuance-log.late", Warning, subject, "has had %s waiting for a checkpoint for %s",
			text.Count(l.Size-l.Covered, "entry"), Span(now.Sub(*l.Sequenced))))
	}
	return all
}
