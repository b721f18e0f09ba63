package audit

import (
	"crypto/rand"

	"github.com/chancery-project/chancery/ca/serials"
)

// UseSerialKey makes NextSerial follow the sequence of an issuance log. Call it before the first record.
func (l *Log) UseSerialKey(key [32]byte) { l.serials = serials.New(key) }

// NextSerial writes the 16 unpredictable bytes of the serial of a certificate that will be recorded in this log, which
// may be nil.
func (l *Log) NextSerial(dst []byte) {
	if l != nil && l.serials != nil {
		l.serials.Next(dst)
		return
	}
	rand.Read(dst[:serials.Size]) // never fails: the runtime ends the process if the system has no randomness
}
