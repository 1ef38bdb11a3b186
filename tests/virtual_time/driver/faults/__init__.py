"""The faults of random runs. All stay within the manual's assumptions.

A fault is a function `fault(run, victim, choices)` that strikes, sleeps and heals. It runs in a thread of the driver.
"""

from tests.virtual_time.driver.faults import clocks, commits, comparisons, network, operations, processes, resources

ALL = (
    network.isolate,
    network.isolate,  # twice, to make it more likely
    network.cut_link,
    network.partition,
    network.slow_links,
    network.reset_connections,
    network.stall_connections,
    clocks.pause,
    clocks.suspend_all,
    clocks.set_wall_clock,
    resources.stall_disk,
    resources.fill_disk,
    resources.disk_error,
    resources.use_up_descriptors,
    resources.use_up_threads,
    resources.fail_allocations,
    processes.kill,
    processes.power_cut,
    processes.blackout,
    processes.restart,
    processes.chase_leaders,
    operations.transfer_leadership,
    operations.take_snapshot,
    operations.demote,
    operations.lose_disk,
    operations.move_member,
    operations.change_address,
    operations.copy_id,
    comparisons.interrupt_comparison,
    commits.interrupt_commit,
)
# These may make calls on other machines fail, so gentle runs leave them out.
AFFECTING_OTHERS = {
    network.partition,
    clocks.suspend_all,
    resources.fail_allocations,
    processes.blackout,
    processes.chase_leaders,
    comparisons.interrupt_comparison,
    commits.interrupt_commit,
}
# These also strike machines that run no member.
ALSO_FOR_CLIENTS = {
    network.isolate,
    network.cut_link,
    network.slow_links,
    network.reset_connections,
    network.stall_connections,
    clocks.pause,
    resources.use_up_descriptors,
    resources.use_up_threads,
    processes.kill,
    processes.restart,
}
USING_NEW_MACHINES = {operations.move_member, operations.change_address, comparisons.interrupt_comparison}
