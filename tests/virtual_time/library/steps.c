/* Decides whether a step fails, such as a write or an allocation. */

#include "scheduler.h"

static void trace_strike(void) {
    trace("%10.6f [%2d] THE FAULT STRIKES in thread '%s'\n", (double)world.now / SECOND, current_thread->node,
          current_thread->name);
    trace_native_stack();
    trace_python_stack();
}

/* Counts one step of the current node, and returns whether it must fail. */
bool step_fails(StepKind kind) {
    Node *node = current_node();
    if (node->shortages[kind])
        return true;
    if (!node->countdowns[kind])
        return false;
    world.counted_steps++;
    if (--node->countdowns[kind] > 0)
        return false;
    if (node->is_fault_lasting)
        node->countdowns[kind] = 1;
    if (node->strikes++ == 0)
        trace_strike();
    return true;
}

/* Python never sees the number of the chosen step. That keeps its heap, and so the whole run, the same until the fault. */
EXPORTED void sim_count_down_to_chosen_step(int node, StepKind kind) {
    world.nodes[node].countdowns[kind] = world.chosen_step;
}
