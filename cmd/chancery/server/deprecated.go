package server

import (
	"context"
	"io"
	"log/slog"

	"github.com/chancery-project/chancery/internal/server"
)

// Deprecated: Stored is not supported API.
type Stored = server.Stored

// Deprecated: Config is not supported API.
type Config = server.Config

// Deprecated: IssuerConfig is not supported API.
type IssuerConfig = server.IssuerConfig

// Deprecated: Init is not supported API.
func Init(ctx context.Context, s *Settings, out io.Writer) error {
	return server.Init(ctx, s, out)
}

// Deprecated: Server is not supported API.
type Server = server.Server

// Deprecated: Open is not supported API.
func Open(ctx context.Context, settings *Settings, logger *slog.Logger) (_ *Server, err error) {
	return server.Open(ctx, settings, logger)
}

// Deprecated: Settings is not supported API.
type Settings = server.Settings

// Deprecated: Load is not supported API.
func Load(file string) (*Settings, error) {
	return server.Load(file)
}
