package svid

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/internal/sys"
)

// withDirectory names the directory of --write in a call, so that this process replaces its earlier writer, and is
// replaced by the next. A process that also prints its key names none: replacing the files does not replace that copy.
func (f *flags) withDirectory(ctx context.Context) context.Context {
	path, err := filepath.Abs(f.write)
	if f.write == "" || f.format == "pem" || err != nil {
		return ctx
	}
	d := delivery.Directory{Path: path}
	if info, err := os.Stat(path); err == nil {
		if id, ok := sys.IDOf(info); ok {
			d.ID = fmt.Sprintf("%d:%d", id.Device, id.Inode)
		}
	}
	return delivery.WithDirectory(ctx, d)
}

// declareDirectory is a unary interceptor that adds the directory to acknowledgments.
func (f *flags) declareDirectory(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
	next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	return next(f.withDirectory(ctx), method, request, reply, conn, opts...)
}
