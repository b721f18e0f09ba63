package controller

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// serveCross stops serving the cross-certificates if stop is set, and otherwise resumes. force skips the check for
// programs that still need them.
func (cm *Commands) serveCross(ctx context.Context, actor string, stop, force bool) error {
	if cm.config.Follows {
		return errors.New("the parent CA decides that for the whole fleet; run the command there")
	}
	now := time.Now()
	doc := cm.config.Authority.Document()
	records := cm.planner.Cross.CrossRecords(doc, now)
	canServe := cm.planner.Cross.ActiveCross(doc, now) != nil || doc.Of(cm.config.Domain).CrossSigning().Next(now) != nil
	if len(records) == 0 || (!stop && !canServe) {
		return errors.New("the active root has no cross-certificate from a rotation, or it has expired or is " +
			"compromised. A rotation creates one only if the server has both roots' keys. To rescue a program that " +
			"has only the old root, restart it with the current roots or run `chancery rotate rollback`. To stop a " +
			"cross-certificate of your own, remove it from the issuer's chain")
	}
	// The second record is for the root that the rotation leaves. No gate checks that chain, so a resume applies to it
	// only if it was stopped during this rotation.
	if !stop && len(records) == 2 && records[1].Changed.Before(doc.Rotating(cm.config.Domain).Started) {
		records = records[:1]
	}
	verb := "resume"
	check := func(*document.Document, time.Time) error { return nil }
	if stop && force {
		verb = "stop --force"
	} else if stop {
		verb = "stop"
		check = cm.planner.Linkerd.CheckStop
	}
	if err := check(doc, now); err != nil {
		return err
	}
	var names []string
	for _, c := range records {
		names = append(names, fmt.Sprintf("that of root %s, signed by root %s", c.Root, c.Signer))
	}
	detail := fmt.Sprintf("rotate cross-certificate %s: %s", verb, strings.Join(names, "; "))
	return cm.writer.store(ctx, actor, detail, func(d *document.Document) error {
		if err := check(d, now); err != nil { // the new root may have begun to sign meanwhile
			return err
		}
		all := d.Of(cm.config.Domain).CrossSigned
		for _, c := range records {
			i := slices.IndexFunc(all, func(x document.CrossSigned) bool { return x.Root == c.Root })
			if i < 0 {
				return errConcurrentChange
			}
			if stop && all[i].Stopped {
				continue
			}
			all[i].Stopped = stop
			all[i].Changed = now.UTC()
		}
		return nil
	})
}
