//! A *view* is a broker group's master, epoch and SyncStateSet, as the controller reports them.
use std::collections::BTreeSet;
use uringmq_proto::in_sync::SyncStateVersion;

/// The broker group's master and SyncStateSet, as reported by the controller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    pub master: Option<Master>,
    /// The master epoch; 0 before the first election.
    pub epoch: i32,
    pub set: BTreeSet<i64>,
    pub set_epoch: i32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Master {
    pub id: i64,
    /// The address of the master's broker port, not its HA port.
    pub address: String,
}

/// The role that the controller has assigned to a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    Master {
        epoch: i32,
    },
    /// A slave of whichever master the current `View` names. A change of master is not a change of role.
    Slave,
}

impl View {
    /// The role of broker `id`; `None` while the group has no master.
    pub fn role_of(&self, id: i64) -> Option<Role> {
        let master = self.master.as_ref()?;
        Some(if master.id == id { Role::Master { epoch: self.epoch } } else { Role::Slave })
    }

    /// Returns the master epoch and the SyncStateSet epoch, which order views by age.
    pub fn stamp(&self) -> SyncStateVersion {
        SyncStateVersion { epoch: self.epoch, set_epoch: self.set_epoch }
    }

    /// Replaces this view with `received` unless that is older, and returns whether it did. A view can come from a poll
    /// or from the response to a change, so views can arrive out of order.
    pub fn renew(&mut self, received: View) -> bool {
        let is_current = received.stamp() >= self.stamp();
        if is_current {
            *self = received;
        }
        is_current
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_view_determines_the_role() {
        let master = |id| Some(Master { id, address: "h:1".into() });
        let view = |master| View { master, epoch: 7, ..View::default() };
        assert_eq!(view(None).role_of(1), None);
        assert_eq!(view(master(1)).role_of(1), Some(Role::Master { epoch: 7 }));
        assert_eq!(view(master(2)).role_of(1), Some(Role::Slave));
    }

    #[test]
    fn a_stale_view_from_the_controller_is_ignored() {
        let view = |epoch, set_epoch, set: &[i64]| View {
            master: Some(Master { id: 1, address: "h:1".into() }),
            epoch,
            set: set.iter().copied().collect(),
            set_epoch,
        };
        let known = view(7, 9, &[1, 2]);
        for older in [view(7, 8, &[1]), view(6, 8, &[3]), view(6, 12, &[3])] {
            let mut now = known.clone();
            assert!(!now.renew(older) && now == known);
        }
        for newer in
            [view(7, 9, &[1, 2]), view(7, 10, &[1]), view(8, 10, &[2]), View { master: None, ..view(8, 9, &[]) }]
        {
            let mut now = known.clone();
            assert!(now.renew(newer.clone()) && now == newer);
        }
    }
}
