package main

import (
	"io/fs"
	"syscall"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/test/simulation"
)

func init() {
	simulation.FillDisk = func(dir string) (free func()) {
		return durable.Inject(dir, func(s durable.Step, do func(int) error) error {
			if s.Kind == durable.Write {
				return &fs.PathError{Op: "write", Path: s.Path, Err: syscall.ENOSPC}
			}
			return do(-1)
		})
	}
}
