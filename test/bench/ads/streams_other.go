//go:build !linux

package main

import (
	"context"
	"fmt"
)

func measureStreams(context.Context, string, string) {
	fmt.Println("streams: skipped, because network namespaces need Linux")
}
