package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/klog/v2"

	"github.com/chancery-project/chancery/internal/process"
)

// services lists the commands that run until they are stopped, each with the flag that makes it a service, if it needs
// one. For example, `svid watch` is a service only with --write. Otherwise its output is its result, so none may be
// dropped, and it must end when its reader does.
var services = map[string]string{
	"server": "", "agent": "", "csi": "", "dev": "", "ui": "", "proxy certificates": "", "proxy drain": "",
	"proxy run": "", "svid watch": "write", "spire follow": "watch", "spire share": "watch",
}

// startService keeps SIGHUP and the readers of its output from stopping a service. It leaves other commands alone.
func startService(cmd *cobra.Command) {
	flag, listed := services[commandName(cmd)]
	if !listed || (flag != "" && !cmd.Flags().Changed(flag)) {
		return
	}
	if !signal.Ignored(syscall.SIGHUP) { // as under nohup
		hangups := make(chan os.Signal, 1)
		signal.Notify(hangups, syscall.SIGHUP)       // child processes would inherit signal.Ignore
		if hasTerminal() && cmd.Name() != "server" { // a CA outlives the session that has started it
			cmd.SetContext(untilTerminalCloses(cmd.Context(), hangups))
		}
	}
	cmd.SetOut(process.NewLog(cmd.OutOrStdout()))
	cmd.Root().SetErr(process.NewLog(cmd.ErrOrStderr()))
	// Libraries have loggers of their own.
	log.SetOutput(cmd.ErrOrStderr())
	if logger := jsonLogger(cmd); logger != nil {
		slog.SetDefault(logger)
	}
	klog.SetSlogLogger(slog.Default())
}

func hasTerminal() bool {
	tty, err := os.Open("/dev/tty")
	if err == nil {
		tty.Close()
	}
	return err == nil
}

// untilTerminalCloses returns a context that is canceled once a SIGHUP has arrived and the terminal is gone.
func untilTerminalCloses(ctx context.Context, hangups <-chan os.Signal) context.Context {
	ctx, stop := context.WithCancelCause(ctx)
	go func() {
		<-hangups
		for hasTerminal() { // a shell signals its jobs before it exits
			time.Sleep(time.Second)
		}
		stop(errors.New("the terminal was closed"))
	}()
	return ctx
}

// jsonLogger returns nil unless the command has --log-format json.
func jsonLogger(cmd *cobra.Command) *slog.Logger {
	if format, _ := cmd.Flags().GetString("log-format"); format != "json" {
		return nil
	}
	return slog.New(slog.NewJSONHandler(cmd.ErrOrStderr(), nil))
}

// say writes a message to standard error, in the format of the command's log. Only plain text has the prefix.
func say(cmd *cobra.Command, level slog.Level, prefix, message string) {
	if logger := jsonLogger(cmd); logger != nil {
		logger.Log(context.Background(), level, message)
	} else {
		fmt.Fprintln(cmd.ErrOrStderr(), prefix, message)
	}
}
