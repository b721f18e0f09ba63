package ads

import (
	"time"

	"github.com/chancery-project/chancery/test/process"
)

// Only the full run waits for reports at their real interval.
func init() {
	if !process.Full() {
		reportEvery = 250 * time.Millisecond
	}
}

// ReportEvery returns the interval of reports in this run.
func ReportEvery() time.Duration { return reportEvery }
