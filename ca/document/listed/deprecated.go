// Package listed forwards to ca/document.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package listed

import (
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// Deprecated: LogState is not supported API.
type LogState = document.LogState

// Deprecated: Max is not supported API.
const Max = document.MaxReplicas

// Deprecated: NewLogID is not supported API.
func NewLogID() uint32 {
	return document.NewLogID()
}

// Deprecated: Own is not supported API.
func Own(logs []LogState, name, key string) *LogState {
	return document.OwnReplica(logs, name, key)
}

// Deprecated: Live is not supported API.
func Live(logs []LogState) []LogState {
	return document.LiveReplicas(logs)
}

// Deprecated: Register is not supported API.
func Register(logs []LogState, name string, have LogState) ([]LogState, error) {
	return document.RegisterReplica(logs, name, have)
}

// Deprecated: Forget is not supported API.
func Forget(logs []LogState, name string, now time.Time) (bool, error) {
	return document.ForgetReplica(logs, name, now)
}

// Deprecated: DropDead is not supported API.
func DropDead(logs []LogState, now time.Time) (kept []LogState, gone []string) {
	return document.DropDeadReplicas(logs, now)
}
