package svidfiles

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/syncwire"
)

// This file checks whether the program has read new roots after a reload. It compares the access time of the roots'
// files with their modification time, and remembers the result in readsFile.

const (
	readsFile  = "..reads"
	clockTick  = 11 * time.Millisecond // a read sooner after the write may leave the access time unchanged
	readWait   = 2 * time.Second       // how long the first reload of new roots waits for them to be read
	staleAfter = 30 * time.Second      // how long a program may take for that, for example to restart

	notYetRead = "has not opened the new roots yet"
	neverRead  = syncwire.MayKeepOldRoots + ": it was reloaded, but was not seen to open the new ones"
	cannotTell = "may not have opened the roots: this file system or operating system cannot tell"
)

// reads is the content of readsFile, from which the next writer continues.
type reads struct {
	Roots    string    `json:"roots"`             // a hash of the roots that were last read, whatever their order
	Reloaded time.Time `json:"reloaded,omitzero"` // the first reload with other roots
}

func isRegular(info fs.FileInfo) bool { return info.Mode().IsRegular() }

// unread returns why the program may not have read the current roots, or "". It also updates readsFile from the current
// set's access times. A program that has never read the roots is not suspected, because it may not need them.
func (w *Writer) unread() (why string) {
	set, err := w.dir.current()
	if err != nil {
		return ""
	}
	defer set.close()
	data, hasRoots := set.read(rootsFile, isRegular)
	if !hasRoots || w.cfg.Reloader == nil || w.cfg.Volume { // a container's reads never show, but those of a backup do
		return ""
	}
	blocks := slices.Sorted(strings.SplitSeq(string(data), "-----BEGIN"))
	roots := fmt.Sprintf("%x", sha256.Sum256([]byte(strings.Join(blocks, ""))))
	var stored reads
	data, _ = w.dir.held.read(readsFile, isRegular)
	_ = json.Unmarshal(data, &stored) // without a valid file, no read is known
	r := stored
	switch read, visible := set.wasRead(rootsFile, trustStoreFile, bundleMapFile); {
	case read || r.Roots == roots:
		r = reads{Roots: roots}
	case !visible:
		return cannotTell
	case r.Roots == "": // no roots were ever read
	case r.Reloaded.IsZero() && w.dir.reloaded():
		r.Reloaded = time.Now()
		why = notYetRead
	case r.Reloaded.IsZero() || time.Since(r.Reloaded).Abs() < staleAfter:
		return notYetRead
	default:
		return neverRead
	}
	if r != stored {
		data, _ = json.Marshal(r)
		if w.dir.held.note(readsFile, data) != nil {
			return cannotTell
		}
	}
	return why
}

// Unread returns why a reload does not count as an acknowledgment, or "" if it does. When the roots first turn out to
// be unread, it waits up to readWait for the program to read them.
func (w *Writer) Unread() string {
	why := w.unread()
	for start := time.Now(); why == notYetRead && why != w.reported && time.Since(start) < readWait; why = w.unread() {
		time.Sleep(2 * clockTick)
	}
	if why != w.reported && why != "" && why != notYetRead {
		w.cfg.Warn(w.explain(errors.New("the program " + why + "; see docs/identities/files.md#stale-readers")))
	}
	w.reported = why
	return why
}
