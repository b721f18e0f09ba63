package main

import (
	"context"
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"
)

// This file decides what runs at the same time. The product's timeouts are real, so only one stage at a time may keep
// the processors busy. Much of that stage's time is spent waiting, however. In CI, that time goes to the set-ups of later
// stages, at a low priority, and to the stages of two further lanes.

// lane is a sequence of stages that run one after another, beside those of the other lanes.
type lane int

const (
	foreground lane = iota
	light           // its stages need a small part of one processor
	background      // its stages have no real timeouts, and get a low priority
)

// errStageFailed ends a run at its first failure.
var errStageFailed = errors.New("another stage has failed")

// run runs the stages, and records their results. It returns the jobs that have one. A stage that fails is never retried.
func (r *runner) run(ctx context.Context, stages []stage) (jobs []*job, err error) {
	var overlapping, alone []*job
	for _, s := range stages {
		hash, err := r.hash(s)
		if err != nil {
			return nil, err
		}
		j := &job{stage: s, result: result{Stage: s.Name, Hash: hash}, prepared: make(chan struct{})}
		if s.in("ci") {
			overlapping = append(overlapping, j)
		} else { // it may measure times, or need the processors to itself
			alone = append(alone, j)
		}
	}
	r.out = &lockedWriter{to: r.out}
	err = r.overlap(ctx, overlapping)
	for i := 0; i < len(alone) && err == nil; i++ {
		err = r.overlap(ctx, alone[i:i+1])
	}
	if err != nil && !errors.Is(err, errStageFailed) {
		return nil, err
	}
	return slices.DeleteFunc(slices.Concat(overlapping, alone), func(j *job) bool { return j.Outcome == "" }), nil
}

// overlap runs the jobs' set-ups in order, and beside them each lane.
func (r *runner) overlap(ctx context.Context, jobs []*job) error {
	lanes := map[lane][]*job{}
	for _, j := range jobs {
		lanes[j.Lane] = append(lanes[j.Lane], j)
	}
	hasTimeouts := len(lanes[background]) < len(jobs)
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error {
		for i, j := range jobs {
			j.yields = i > 0 && hasTimeouts
			r.prepare(ctx, j)
			j.yields = j.Lane == background && hasTimeouts
			close(j.prepared)
		}
		return nil
	})
	for _, sequence := range lanes {
		group.Go(func() error {
			for _, j := range sequence {
				if err := r.execute(ctx, j); err != nil {
					return err
				}
				if r.failFast && j.Outcome == failed {
					return errStageFailed
				}
			}
			return nil
		})
	}
	return group.Wait()
}

// yielding returns a command line that gets only the processor time which other work leaves. Where the kernel divides
// that time among sessions first, the command must also have a session of its own, with a low priority.
func yielding(args []string) []string {
	const script = `{ echo 15 >/proc/self/autogroup; } 2>/dev/null; exec nice -n 15 "$@"`
	return with([]string{"sh", "-c", script, "sh"}, args...)
}
