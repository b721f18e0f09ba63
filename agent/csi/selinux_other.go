//go:build !linux

package csi

func relabel(string) error { return nil }
