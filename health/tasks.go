package health

import (
	"context"
	"sync"

	"github.com/chancery-project/chancery/internal/task"
)

// TaskCheck returns the check of background work that has no finding of its own.
func TaskCheck(tasks *task.Registry) Check {
	return func() []Finding {
		return Warn("task.failing", "background work", "keeps failing", tasks.Lasting(Grace("task.failing"))...)
	}
}

var reported sync.Map

// ReportTask is replaced by task.Failure with Report.
func ReportTask(ctx context.Context, problem string, err error) {
	f, _ := reported.LoadOrStore([2]any{ctx.Done(), problem}, &task.Failure{Message: problem, Report: true})
	f.(*task.Failure).Record(ctx, err)
}
