package process

import (
	"time"
)

// UnixSeconds returns the current time as the value of a metric.
func UnixSeconds() float64 { return float64(time.Now().UnixMilli()) / 1e3 }

// Truth returns the value of a metric that is 1 or 0.
func Truth(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
