package sds

import (
	"log/slog"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/sds/files"
)

// This file owns what is watched, or asked for, because the names that somebody subscribes to stand for it: files, and services.
//
// It refuses nothing by itself: whoever watches or asks does, and it says so.

// Services is told which services are asked for.
type Services interface {
	Hold(service string) error
	Drop(service string) // takes back a Hold that gave no error
}

// Subscriptions passes names on.
type Subscriptions struct {
	Files    *files.Watcher
	Services Services // may be nil
	Logger   *slog.Logger
}

// Hold has what a name stands for watched, or asked for, and reports whether Drop should take that back.
func (h *Subscriptions) Hold(name string) bool {
	var err error
	what := "cannot watch the files of a requested resource"
	if ref, ok := FileRef(name); ok {
		err = h.Files.Hold(ref)
	} else if service, ok := IsService(name); ok && h.Services != nil {
		what = "cannot subscribe to the service's identities; the resource stays pending"
		err = h.Services.Hold(service)
	} else {
		return false
	}
	if err != nil {
		h.Logger.Warn(what, "resource", text.Clip(name, maxLoggedName), "reason", err.Error())
	}
	return err == nil
}

// Drop takes a Hold back.
func (h *Subscriptions) Drop(name string) {
	if ref, ok := FileRef(name); ok {
		h.Files.Drop(ref)
	} else if service, ok := IsService(name); ok {
		h.Services.Drop(service)
	}
}
