package delivery

import (
	"context"
	"strings"

	"google.golang.org/grpc/metadata"
)

// directoryHeader is the gRPC header that holds a Directory, as "ID PATH".
const directoryHeader = "chancery-directory-bin"

// UnpinnedHeader is the gRPC header in which a running writer names its directory, if it has no configured identity and
// a reboot empties that directory.
const UnpinnedHeader = "chancery-unpinned-bin"

// Limits of a Directory, in bytes.
const (
	maxID   = 64
	maxPath = 4096
)

// Directory is the only place to which a client writes its SVID and key. A client names it in FetchX509SVID, and again
// in Acknowledge, because it may have created the directory in between.
type Directory struct {
	Path string // absolute
	ID   string // the device and inode numbers, without spaces; empty if the directory does not exist
}

// WithDirectory returns a context whose calls name the directory.
func WithDirectory(ctx context.Context, d Directory) context.Context {
	return metadata.AppendToOutgoingContext(ctx, directoryHeader, d.ID+" "+d.Path)
}

// DirectoryOf returns the directory that an incoming call names. It reports false if there is no valid one.
func DirectoryOf(ctx context.Context) (d Directory, ok bool) {
	values := metadata.ValueFromIncomingContext(ctx, directoryHeader)
	if len(values) != 1 {
		return d, false
	}
	d.ID, d.Path, _ = strings.Cut(values[0], " ")
	return d, d.Path != "" && len(d.Path) <= maxPath && len(d.ID) <= maxID
}
