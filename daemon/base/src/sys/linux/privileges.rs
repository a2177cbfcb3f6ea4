//! The capabilities to run commands as other users: the spawner has them, the gateway gives them up.

use rustix::{
    process::{DumpableBehavior, Gid, Uid, set_dumpable_behavior},
    thread::{
        CapabilitySet, CapabilitySets, capabilities, configure_capability_in_ambient_set,
        set_capabilities, set_no_new_privs, set_thread_groups, set_thread_res_gid,
        set_thread_res_uid,
    },
};
use std::{io, sync::LazyLock};

/// To change users, and to send signals to their processes.
const NEEDED: CapabilitySet = CapabilitySet::SETUID
    .union(CapabilitySet::SETGID)
    .union(CapabilitySet::KILL);

static STARTED_WITH_NEEDED: LazyLock<bool> =
    LazyLock::new(|| capabilities(None).is_ok_and(|own| own.permitted.contains(NEEDED)));

/// Whether this process was started with the privilege to run commands as other users.
pub fn may_change_users() -> bool {
    *STARTED_WITH_NEEDED
}

/// Makes the privilege effective, and lets programs that this process executes keep it.
pub fn take_up() -> io::Result<()> {
    if !may_change_users() {
        return Ok(());
    }
    let own = capabilities(None)?;
    let raised = CapabilitySets {
        effective: own.effective | NEEDED,
        inheritable: own.inheritable | NEEDED,
        ..own
    };
    set_capabilities(None, raised)?;
    for capability in NEEDED.iter() {
        configure_capability_in_ambient_set(capability, true)?;
    }
    Ok(())
}

/// Gives the privilege up for good.
pub fn give_up() -> io::Result<()> {
    // Remembered before it is gone.
    may_change_users();
    without(NEEDED)?;
    // Otherwise executing this program again could return the capabilities that its file has.
    set_no_new_privs(true)?;
    Ok(())
}

/// Hides this process's memory, environment and descriptors from others of its user.
pub fn hide() -> io::Result<()> {
    set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
    Ok(())
}

/// Changes the effective user of this thread, which can change it back.
pub fn act_as(uid: u32) -> io::Result<()> {
    set_thread_res_uid(None::<Uid>, Uid::from_raw(uid), None::<Uid>)?;
    Ok(())
}

/// Becomes a user, without further groups, without any privilege and without a way back.
pub fn become_user(uid: u32, gid: u32) -> io::Result<()> {
    let (uid, gid) = (Uid::from_raw(uid), Gid::from_raw(gid));
    set_thread_groups(&[])?;
    set_thread_res_gid(gid, gid, gid)?;
    set_thread_res_uid(uid, uid, uid)?;
    without(CapabilitySet::all())?;
    set_no_new_privs(true)?;
    Ok(())
}

/// Removes capabilities from all sets of this thread. The kernel removes them from the ambient set as well.
pub fn without(removed: CapabilitySet) -> io::Result<()> {
    let own = capabilities(None)?;
    let left = CapabilitySets {
        effective: own.effective - removed,
        permitted: own.permitted - removed,
        inheritable: own.inheritable - removed,
    };
    set_capabilities(None, left)?;
    Ok(())
}
