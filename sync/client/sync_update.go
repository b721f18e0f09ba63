package client

import (
	"errors"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// This file applies the updates of a Sync stream.

// checkProtocol refuses a server that is too old. Only an update with a version has the protocol's number.
func checkProtocol(u *chanceryv1.SyncUpdate) error {
	if u.GetVersion() == 0 {
		return nil
	}
	return syncwire.Numbered(u.GetProtocol()).Check("server")
}

// handleUpdate applies an update. One with version 0 has only subscribed resources.
func (w *syncStream) handleUpdate(u *chanceryv1.SyncUpdate) {
	for _, r := range w.types {
		r.Receive(u)
	}
	w.handler.Journaled(u.GetJournaled())
	if u.GetVersion() == 0 {
		return
	}
	w.active.RequestReissue(u.GetReissue())
	w.witness.seeCheckpoints(u.GetCheckpoints(), w.known)
	w.witness.seeMark(u.GetDocumentMark())
	w.applyTrust(u)
	w.applyFederation(u.GetFederation())
}

// applyFederation applies federated bundles. An error in them does not affect roots and CRLs.
func (w *syncStream) applyFederation(m *chanceryv1.SignedFederation) {
	f := w.config.Federation
	if f == nil || m == nil {
		return
	}
	err := f.Take(m)
	if err == nil {
		w.federationError = ""
		return
	}
	if w.federationError == err.Error() {
		return
	}
	w.federationError = err.Error()
	_, w.federationOlder = errors.AsType[*trust.Older](err)
	if w.federationOlder {
		w.config.Logger.Info("this server has older federated bundles than a previous one", "reason", err.Error())
		return
	}
	w.config.Logger.Error("rejected federated bundles from the server; keeping the previous ones",
		"reason", err.Error())
}

// requestReissue forwards the server's reissue request.
func (w *syncStream) requestReissue() {
	r := w.reissue
	if r == nil || len(r.GetIssuers()) > trust.MaxCRLs {
		return
	}
	var only *document.Portion
	if r.GetPartial() {
		only = &document.Portion{Share: int(r.GetShare()), Namespaces: r.GetNamespaces()}
	}
	w.handler.Reissue(r.GetIssuers(), min(max(r.GetWithin().AsDuration(), 0), maxWithin), only)
}

// retry repeats the work that depends on the served SVIDs or the time. It applies the last update again if that was
// rejected or deferred, because the cause may be gone.
func (w *syncStream) retry() {
	w.requestReissue() // a new SVID may again be from an old issuer
	for _, r := range w.types {
		r.Recheck()
	}
	if w.unapplied != nil {
		w.applyTrust(w.unapplied)
	}
}

// applyTrust applies or rejects the roots and CRLs of an update, and records the result for the next request. An update
// that is older than another server's is deferred instead, without a report, while the server is probably about to
// catch up.
func (w *syncStream) applyTrust(u *chanceryv1.SyncUpdate) {
	w.reissue = u.GetReissue()
	w.requestReissue()
	metrics := w.config.Metrics
	logger := w.config.Logger
	bundle, err := w.bundles.verifyUpdate(u, time.Now())
	_, behind := errors.AsType[*trust.Older](err)
	if pool, isPool := w.handler.(PoolHandler); isPool && !behind {
		pool.SetTrustError(err)
	}
	if err == nil {
		err = w.handler.Apply(bundle)
		if tracker := w.config.Closures; tracker != nil {
			tracker.Take(u, bundle, err == nil)
		}
	}
	older, isOlder := errors.AsType[*trust.Older](err)
	w.older = isOlder
	if isOlder && w.mayCatchUp() {
		w.unapplied = u
		if w.loggedReason != older.Error() {
			w.loggedReason = older.Error()
			metrics.updates.WithLabelValues("older").Inc()
			logger.Info("this server has older CRLs or roots than a previous one; waiting for it to catch up",
				"version", u.GetVersion(), "reason", w.loggedReason)
		}
		return
	}
	if err != nil {
		isRetry := w.unapplied == u && w.state.GetRefused() != ""
		w.unapplied = u
		w.state.Refused = text.Clip(err.Error(), maxRefusal)
		if !isRetry || w.loggedReason != err.Error() {
			metrics.updates.WithLabelValues("refused").Inc()
			logger.Error("rejected roots and CRLs from the server; keeping the last good ones",
				"version", u.GetVersion(), "reason", err.Error())
		}
		w.loggedReason = err.Error()
		return
	}
	w.bundles.set(bundle)
	w.handler.Applied(u)
	w.unapplied = nil
	w.loggedReason = ""
	w.newest = bundle.Generation()
	w.state.Acknowledged = u.GetVersion()
	w.state.Refused = ""
	metrics.updates.WithLabelValues("applied").Inc()
	metrics.lastUpdate.SetToCurrentTime()
	w.reverifyServer()
	logger.Debug("applied roots and CRLs",
		"version", u.GetVersion(), "generation", bundle.Generation(), "crls", len(bundle.CRLs().DER()))
}

// mayCatchUp reports whether an outdated update is to be expected: early in a stream, or soon after the roots that came
// with an SVID have overtaken the stream.
func (w *syncStream) mayCatchUp() bool {
	if w.state.GetAcknowledged() == 0 {
		return time.Since(w.opened) < catchUp
	}
	return w.overtaken() && (w.staleSince.IsZero() || time.Since(w.staleSince) < catchUp)
}

// overtaken reports whether the agent has newer roots than the stream has delivered.
func (w *syncStream) overtaken() bool {
	newest := w.config.PinnedTrust.Bundle()
	return w.newest != 0 && newest != nil && newest.Generation() > w.newest
}
