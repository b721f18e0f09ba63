// Package lastgood keeps a list of objects in a file, so that a restarted server still has their last valid versions.
package lastgood

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"

	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/strictjson"
	"github.com/chancery-project/chancery/internal/task"
)

const format = 1

// Object is an entry of a File.
type Object interface {
	// JSONSize estimates the length of its JSON.
	JSONSize() int
}

// File is a file of the form {FormatKey: 1, "objects": [...]}. It is not safe for concurrent use.
type File[T Object] struct {
	Path      string
	FormatKey string
	MaxBytes  int
	// Contents names the objects in messages, and Loss says what happens without them.
	Contents, Loss string
	// Report makes a lasting failure to save a finding.
	Report bool
	Logger *slog.Logger

	saved [sha256.Size]byte // the hash of the last write, whose data may take megabytes
}

// Load calls each for the stored objects, and reports whether there was a valid file. A damaged file yields no object.
// That is only logged, because the objects' sources will supply them again.
func (f *File[T]) Load(each func(T)) bool {
	err := strictjson.EachObject(f.Path, f.MaxBytes, f.FormatKey, format, each)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.Logger.Warn("cannot load "+f.Contents+"; "+f.Loss, "file", f.Path, "reason", err.Error())
	}
	return err == nil
}

// Keep saves the objects on a schedule until ctx is canceled, and once more then. changed reports whether they may have
// changed since its last call.
func (f *File[T]) Keep(ctx context.Context, schedule task.Loop, changed func() bool, objects func() []T) error {
	unsaved := false
	step := func(context.Context) error {
		unsaved = changed() || unsaved
		if !unsaved {
			return nil
		}
		err := f.save(objects())
		unsaved = err != nil
		return err
	}
	schedule.Failure = &task.Failure{Logger: f.Logger, Message: "cannot save " + f.Contents + "; retrying", Report: f.Report}
	schedule.Run(ctx, step)
	if err := step(ctx); err != nil {
		f.Logger.Warn("cannot save "+f.Contents+" before stopping", "reason", err.Error())
	}
	return nil
}

// save replaces the file atomically, unless it already has these objects.
func (f *File[T]) save(objects []T) error {
	data, err := strictjson.JoinObjects(f.FormatKey, format, objects, T.JSONSize)
	if err != nil {
		return err
	}
	if len(data) > f.MaxBytes {
		return fmt.Errorf("they take %d bytes; the limit is %d", len(data), f.MaxBytes)
	}
	sum := sha256.Sum256(data)
	if sum == f.saved {
		return nil
	}
	if err := process.ReplaceFile(f.Path, data, 0o600); err != nil {
		return err
	}
	f.saved = sum
	return nil
}
