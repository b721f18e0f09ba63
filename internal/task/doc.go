// Package task runs background work. A Loop repeats a step, a Failure logs and reports that step's errors, and a Poller
// keeps the last good content of files.
//
// # Loops
//
// A periodic step that cannot fail:
//
//	return task.Loop{Every: time.Minute}.Run(ctx, task.Do(c.expire))
//
// A step that follows changes, and is retried with backoff:
//
//	return task.Loop{
//		Changed: task.Signals{replica.NextDocument},
//		Wake:    c.wake,
//		Retry:   backoff.Backoff{Initial: time.Second, Max: time.Minute},
//		Failure: &task.Failure{Logger: logger, Message: "cannot save the table; retrying", Report: true},
//	}.Run(ctx, c.save)
//
// A step that knows when it is due again returns that delay to RunTimed.
//
// # Failures
//
// A Failure is logged when it begins and when it ends. With Report, one that lasts also becomes the finding
// task.failing. Leave Report off if the failure has a finding of its own, which can read Err or Lasting, or if it is
// ordinary, like a peer that is down. A step that has nothing to try, as on a replica that is not the leader, returns
// ErrIdle. A step with several independent parts records each in a Failure of its own.
//
// # Files
//
//	p := &task.Poller[*Labels]{
//		Every:   2 * time.Second,
//		Read:    func() (*Labels, error) { return readLabels(file) },
//		Equal:   (*Labels).Equal,
//		Failure: task.Failure{Logger: logger, Message: "cannot read the labels; keeping the last ones"},
//	}
//	if err := p.Load(); err != nil { // at startup, bad content is fatal
//		return err
//	}
//	go p.Run(ctx) // p.Current() returns the last good content
package task
