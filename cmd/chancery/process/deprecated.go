// Package process forwards to internal/process and cmd/chancery/internal/cli.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package process

import (
	"context"
	"io"
	"log/slog"
	"net"
	"os"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/cmd/chancery/internal/cli"
	"github.com/chancery-project/chancery/internal/lib/text"
	"github.com/chancery-project/chancery/internal/process"
)

// Deprecated: CleanSerial is not supported API.
func CleanSerial(s string) (string, error) {
	return cli.CleanSerial(s)
}

// Deprecated: TimeOrAgo is not supported API.
func TimeOrAgo(flag, s string, now time.Time) (time.Time, error) {
	return text.TimeOrAgo(flag, s, now)
}

// Deprecated: ReadConfig is not supported API.
func ReadConfig(path string) ([]byte, error) {
	return process.ReadConfig(path)
}

// Deprecated: DecodeConfig is not supported API.
func DecodeConfig(data []byte, into any) error {
	return process.DecodeConfig(data, into)
}

// Deprecated: SetDefault is not supported API.
func SetDefault(s *string, def string) {
	process.SetDefault(s, def)
}

// Deprecated: Absolute is not supported API.
func Absolute(file string, paths ...*string) error {
	return process.Absolute(file, paths...)
}

// Deprecated: File is not supported API.
type File = process.File

// Deprecated: CheckDistinct is not supported API.
func CheckDistinct(written, read []File) error {
	return process.CheckDistinct(written, read)
}

// Deprecated: Duration is not supported API.
func Duration(field, s string) (time.Duration, error) {
	return process.Duration(field, s)
}

// Deprecated: CheckAddress is not supported API.
func CheckAddress(field, addr string) error {
	return process.CheckAddress(field, addr)
}

// Deprecated: SayStopping is not supported API.
func SayStopping(ctx context.Context, logger *slog.Logger) (end func()) {
	return process.SayStopping(ctx, logger)
}

// Deprecated: Ended is not supported API.
func Ended(ctx context.Context, err error) error {
	return process.Ended(ctx, err)
}

// Deprecated: ExitError is not supported API.
type ExitError = cli.ExitError

// Deprecated: Help is not supported API.
func Help(cmd *cobra.Command, args []string) error {
	return cli.Help(cmd, args)
}

// Deprecated: Group is not supported API.
func Group(cmd *cobra.Command, args []string) error {
	return cli.Group(cmd, args)
}

// Deprecated: NoArgs is not supported API.
func NoArgs(cmd *cobra.Command, args []string) error {
	return cli.NoArgs(cmd, args)
}

// Deprecated: OneArg is not supported API.
func OneArg(cmd *cobra.Command, args []string) error {
	return cli.OneArg(cmd, args)
}

// Deprecated: MaybeOneArg is not supported API.
func MaybeOneArg(cmd *cobra.Command, args []string) error {
	return cli.MaybeOneArg(cmd, args)
}

// Deprecated: OneOrTwoArgs is not supported API.
func OneOrTwoArgs(cmd *cobra.Command, args []string) error {
	return cli.OneOrTwoArgs(cmd, args)
}

// Deprecated: TwoArgs is not supported API.
func TwoArgs(cmd *cobra.Command, args []string) error {
	return cli.TwoArgs(cmd, args)
}

// Deprecated: FlagError is not supported API.
func FlagError(cmd *cobra.Command, err error) error {
	return cli.FlagError(cmd, err)
}

// Deprecated: NewRegistry is not supported API.
func NewRegistry() *prometheus.Registry {
	return process.NewRegistry()
}

// Deprecated: HTTP is not supported API.
type HTTP = process.HTTP

// Deprecated: Expiries is not supported API.
type Expiries = process.Expiries

// Deprecated: Listen is not supported API.
func Listen(field, address string) (net.Listener, error) {
	return process.Listen(field, address)
}

// Deprecated: LogFlags is not supported API.
type LogFlags = cli.LogFlags

// Deprecated: CheckFormat is not supported API.
func CheckFormat(got string, known ...string) error {
	return process.CheckFormat(got, known...)
}

// Deprecated: WriteJSON is not supported API.
func WriteJSON(out io.Writer, v any) error {
	return process.WriteJSON(out, v)
}

// Deprecated: Printable is not supported API.
func Printable(s string) string {
	return process.Printable(s)
}

// Deprecated: WriteAddrFile is not supported API.
func WriteAddrFile(path, content string) error {
	return process.WriteAddrFile(path, content)
}

// Deprecated: ReplaceFile is not supported API.
func ReplaceFile(path string, data []byte, mode os.FileMode) error {
	return process.ReplaceFile(path, data, mode)
}

// Deprecated: UserName is not supported API.
func UserName(uid uint32) string {
	return process.UserName(uid)
}
