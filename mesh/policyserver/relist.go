package policyserver

import (
	"context"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/task"
)

// relistPause is the least time between two lists of a cluster that a tenant can cause.
const relistPause = 30 * time.Second

// watch runs the cluster's watches. It restarts them when objects that a quota refused would fit, because only the API
// server has those.
func (r *reader) watch(ctx context.Context) error {
	for pause := time.Duration(0); ctx.Err() == nil; pause = relistPause {
		next := time.Now().Add(pause)
		r.mu.Lock()
		r.relisted = map[string]bool{}
		r.mu.Unlock()
		run, stop := context.WithCancel(ctx)
		go task.Loop{Every: pollInterval}.Run(run, task.Do(func() {
			if !time.Now().Before(next) && !r.listing() && r.controller.intake.needsList(r.source) {
				stop()
			}
		}))
		err := r.Run(run)
		stop()
		if err != nil {
			return err
		}
	}
	return nil
}

// listing reports whether the first list of a kind since the last restart is still to come.
func (r *reader) listing() bool {
	never := slices.Concat(r.Absent(), r.Failing())
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.ContainsFunc(r.Kinds(), func(kind string) bool {
		return !r.relisted[kind] && !slices.Contains(never, kind)
	})
}
