package health

import "github.com/chancery-project/chancery/internal/task"

// TaskCheck returns the check of background work that has no finding of its own.
func TaskCheck(tasks *task.Registry) Check {
	return func() []Finding {
		return Warn("task.failing", "background work", "keeps failing", tasks.Lasting(Grace("task.failing"))...)
	}
}
