package yield

import (
	"context"
	"log/slog"
)

// The modes say what the Governor measures. All except the first one protect Pods less, or slow transfers down more.
const (
	modePods     = "pods"
	modeWithSelf = "pods_and_peer"
	modeProbe    = "cpu_probe"
	modeBlind    = "nothing"
)

// modeOf returns the mode of a sample, from the results of readStalls.
func (g *Governor) modeOf(witness string, err error) string {
	switch {
	case err != nil:
		return modeBlind
	case witness == witnessProbe:
		return modeProbe
	case g.cgroups != nil && g.cgroups.includesSelf:
		return modeWithSelf
	}
	return modePods
}

// announce publishes the mode in the log and in the metrics, if it is new.
func (g *Governor) announce(ctx context.Context, mode string, err error) {
	if before := g.mode.Swap(&mode); before != nil && *before == mode {
		return
	}
	level := slog.LevelInfo
	if g.cfg.HasPods && mode != modePods {
		level = slog.LevelWarn
	}
	const needs = "the Pods' cgroups need cgroup v2 and pressure accounting (psi=1); --yield-to names cgroups in other places"
	switch mode {
	case modePods:
		g.log.Log(ctx, level, "transfers slow down while Pods wait for CPU, disk or memory", "mode", mode)
	case modeWithSelf:
		g.log.Log(ctx, level, "the peer has not found its own cgroup, so its own waits may slow transfers down", "mode", mode)
	case modeProbe:
		g.log.Log(ctx, level, "transfers slow down only while the CPU is busy, and not for disk or memory", "mode", mode, "reason", needs)
	case modeBlind:
		g.log.Log(ctx, level, "cannot measure how much the Pods stall: transfers are not slowed down", "mode", mode, "reason", needs, "error", err)
	}
}
