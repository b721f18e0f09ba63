package main

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
)

// errStopped ends a run after its first failure.
var errStopped = errors.New("another stage has failed")

// run runs the stages, records their results, and returns the jobs that have one. A stage that fails is never retried.
//
// Three things happen at once. Most stages run one after another. Those that may run beside them do so, also one after
// another, at lower priority. At the lowest priority, the later stages install their tools and compile.
func (r *runner) run(ctx context.Context, stages []stage) (jobs []*job, err error) {
	for _, s := range stages {
		hash, err := r.hash(s)
		if err != nil {
			return nil, err
		}
		jobs = append(jobs, &job{stage: s, result: result{Stage: s.Name, Hash: hash}, ready: make(chan struct{})})
	}
	ctx, stop := context.WithCancelCause(ctx)
	out := &lockedWriter{to: r.out}
	var helpers sync.WaitGroup
	helpers.Go(func() { showProgress(ctx, out, jobs) })
	helpers.Go(func() {
		for i, j := range jobs {
			j.setUpErr = r.setUp(ctx, j, i > 0)
			close(j.ready)
		}
	})
	schedule(jobs, out, func(j *job) {
		if ctx.Err() != nil {
			return
		}
		if err := r.execute(ctx, j); err != nil {
			stop(err)
		} else if r.failFast && j.Outcome == failed {
			stop(errStopped)
		}
	})
	err = context.Cause(ctx)
	stop(nil)
	helpers.Wait()
	if err != nil && !errors.Is(err, errStopped) {
		return nil, err
	}
	return slices.DeleteFunc(jobs, func(j *job) bool { return j.Outcome == "" }), nil
}

// schedule executes each job once. The output of a job that runs beside others is printed between theirs.
func schedule(jobs []*job, out io.Writer, execute func(*job)) {
	var beside []*job // those that are started and not yet printed, in order
	for _, j := range jobs {
		if slices.ContainsFunc(jobs, j.mayRunBeside) {
			continue
		}
		inTheWay := func(other *job) bool { return !other.mayRunBeside(j) }
		for len(beside) > 0 && (isClosed(beside[0].done) || slices.ContainsFunc(beside, inTheWay)) {
			beside[0].printWhenDone(out)
			beside = beside[1:]
		}
		for _, other := range jobs {
			if other.done == nil && other.mayRunBeside(j) {
				other.startAfter(beside, execute)
				beside = append(beside, other)
			}
		}
		j.out = out
		execute(j)
	}
	for _, j := range beside {
		j.printWhenDone(out)
	}
}

func (j *job) mayRunBeside(other *job) bool { return slices.Contains(j.beside, other.Name) }

func (j *job) startAfter(earlier []*job, execute func(*job)) {
	j.out = &j.held
	j.prefix = []string{"nice", "-n", "5"}
	j.done = make(chan struct{})
	go func() {
		defer close(j.done)
		for _, other := range earlier {
			<-other.done
		}
		execute(j)
	}()
}

func (j *job) printWhenDone(out io.Writer) {
	<-j.done
	j.held.WriteTo(out)
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
