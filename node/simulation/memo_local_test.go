package simulation_test

import "github.com/p2pcache/p2pcache/node/memo"

func localIf[V any](isLocal bool, cfg memo.Config[string, V]) memo.Config[string, V] {
	if isLocal {
		cfg.Local, cfg.Strict, cfg.Replicas = true, false, 1
	}
	return cfg
}
