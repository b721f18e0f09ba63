package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"time"

	zstd "github.com/klauspost/compress/zstd"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/test/bench/parts"
)

// reportLogs stops the server, compresses the rest of its logs and prints their size per certificate.
// It fails if the audit log has fewer lines than there were certificates.
func reportLogs(ctx context.Context, w io.Writer, dir string, server *target) error {
	server.stop()
	log := parts.Must(audit.Open(dir + "/audit.jsonl"))
	parts.Check(errors.Join(log.Maintain(0, time.Now().Add(48*time.Hour)), log.Close()))
	decoder := parts.Must(zstd.NewReader(nil))
	defer decoder.Close()
	var lines, auditBytes, issuanceBytes int
	for _, name := range parts.Must(filepath.Glob(dir + "/audit.jsonl.*.zst")) {
		data := parts.Must(os.ReadFile(name))
		auditBytes += len(data)
		lines += bytes.Count(parts.Must(decoder.DecodeAll(data, nil)), []byte{'\n'})
	}
	if _, err := issuelog.PublicKey(dir + "/log"); err == nil {
		log := parts.Must(issuelog.Open(issuelog.Config{Dir: dir + "/log", Logger: slog.Default()}))
		parts.Check(errors.Join(log.Maintain(ctx, issuelog.Retention{}, time.Now()), log.Close()))
		parts.Check(filepath.Walk(dir+"/log", func(_ string, info fs.FileInfo, err error) error {
			if err == nil {
				issuanceBytes += int(info.Sys().(*syscall.Stat_t).Blocks) * 512
			}
			return err
		}))
	}
	n := max(server.succeeded, 1)
	fmt.Fprintf(w, "audit lines=%d\nat-rest audit=%dB issuance=%dB\n", lines, auditBytes/n, issuanceBytes/n)
	if lines < n {
		return fmt.Errorf("the audit log has %d lines for %d certificates", lines, n)
	}
	return nil
}
