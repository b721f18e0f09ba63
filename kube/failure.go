package kube

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/internal/text"
)

// Failer is a watch that can tell its current failure, and when the failures began.
type Failer interface {
	Failing() (since time.Time, err error)
}

// DescribeFailure describes a watch that has not listed its resource yet, or has failed for at least the duration long.
// It returns one line, or none if the watch is healthy.
func DescribeFailure(w Failer, listed bool, long time.Duration, resource, cluster string) []string {
	switch since, err := w.Failing(); {
	case err != nil && (!listed || time.Since(since) >= long):
		return []string{fmt.Sprintf("cannot read %s from cluster %s since %s: %.300s",
			resource, cluster, text.Time(since), err)}
	case !listed:
		return []string{fmt.Sprintf("%s of cluster %s: not synced yet", resource, cluster)}
	}
	return nil
}
