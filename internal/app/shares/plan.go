package shares

import (
	"cmp"
	"slices"
)

// Plan returns the shares of each process, given the shares that each claims. Their numbers differ by at most one, and
// as few shares as possible move: a process keeps its first claims, and the rest go round-robin to processes with spare
// capacity. Without claims, share i goes to process i modulo the number of processes.
func Plan(shares int, claims [][]int) [][]int {
	order := make([]int, len(claims))
	for process := range order {
		order[process] = process
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(len(claims[b]), len(claims[a])) })

	plan, capacity := make([][]int, len(claims)), make([]int, len(claims))
	isGiven := make(map[int]bool)
	give := func(process, share int) {
		if len(plan[process]) < capacity[process] && !isGiven[share] && share >= 0 && share < shares {
			plan[process] = append(plan[process], share)
			isGiven[share] = true
		}
	}

	for rank, process := range order {
		capacity[process] = (shares - rank + len(order) - 1) / len(order)
		for _, share := range claims[process] {
			give(process, share)
		}
	}

	next := 0
	for share := range shares {
		for ; len(order) > 0 && !isGiven[share]; next++ {
			give(next%len(order), share)
		}
	}
	return plan
}
