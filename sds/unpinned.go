package sds

import (
	"context"
	"slices"
	"sync"

	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/internal/text"
)

// maxShownDirectory bounds the path that a writer reports, in bytes.
const maxShownDirectory = 100

// UnpinnedWriters are the running writers that choose their identity again after a reboot, because they have no --id
// and their directory does not survive it.
type UnpinnedWriters struct {
	calls sync.Map // the keys are of type *unpinnedCall
}

// unpinnedCall is an open call of such a writer.
type unpinnedCall struct {
	directory string
	source    Source
}

// add records an attested call until it ends, if the call is from such a writer.
func (u *UnpinnedWriters) add(ctx context.Context, source Source) {
	named := metadata.ValueFromIncomingContext(ctx, delivery.UnpinnedHeader)
	if len(named) == 0 {
		return
	}
	directory := text.Clip(text.ReplaceUnprintable(named[0], '?'), maxShownDirectory)
	call := &unpinnedCall{directory, source.forWorkloadAPI()}
	u.calls.Store(call, nil)
	context.AfterFunc(ctx, func() { u.calls.Delete(call) })
}

// NeedID returns the sorted directories of the running writers that could not choose an identity after a
// reboot, because they have several registered ones.
func (u *UnpinnedWriters) NeedID() (directories []string) {
	for key := range u.calls.Range {
		call := key.(*unpinnedCall)
		if view, _ := call.source(); len(view.Origins.GetRegistered()) > 1 {
			directories = append(directories, call.directory)
		}
	}
	slices.Sort(directories)
	return slices.Compact(directories)
}
