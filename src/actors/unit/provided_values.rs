//! Restarts a unit when its config providers have other values. They are read again when they expire, and while the
//! unit reports a rejected login.
//!
//! Each unit watches the values that it was started with, so a connector and its tasks need no coordination across
//! workers.

use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use connect_api::Remedy;
use connect_health::is_rejected_login;
use connect_storage::failure_records::Diagnosis;
use tracing::Instrument;

use super::UnitActor;
use crate::actors::messages::UnitEvent;
use crate::runtime::references::ProvidedValues;

const LOGIN_CHECK_INTERVAL: Duration = Duration::from_secs(10);

impl UnitActor {
    pub(super) fn restart_on_change(&self, values: ProvidedValues, context: &mut Context<Self>) {
        let values = Rc::new(values);
        UnitActor::schedule_login_check(values.clone(), context);

        let providers = self.deps.config.providers.clone();
        let changed = async move { values.wait_for_change(providers).await };
        let changed = self.secrets.clone().wrap(changed.instrument(self.span.clone()));

        context.spawn(changed.into_actor(self).map(|(), unit, _| unit.on_values_changed()));
    }

    fn schedule_login_check(values: Rc<ProvidedValues>, context: &mut Context<Self>) {
        context.run_later(LOGIN_CHECK_INTERVAL, |unit, context| unit.check_login(values, context));
    }

    fn check_login(&self, values: Rc<ProvidedValues>, context: &mut Context<Self>) {
        if !self.is_blocked_by_login && !self.has_login_condition() {
            return UnitActor::schedule_login_check(values, context);
        }

        let providers = self.deps.config.providers.clone();
        let check = async move { (values.have_changed(&providers).await, values) };
        let check = self.secrets.clone().wrap(check.instrument(self.span.clone()));

        context.spawn(check.into_actor(self).map(|(have_changed, values), unit, context| {
            if have_changed {
                unit.on_values_changed();
            } else {
                UnitActor::schedule_login_check(values, context);
            }
        }));
    }

    /// A plugin may keep working on its open sessions, and only warn that it cannot open another.
    fn has_login_condition(&self) -> bool {
        let report = match (&self.registration, &self.reporter) {
            (Some(task), _) => task.metrics().health().report(),
            (None, Some(instance)) => instance.report(),
            (None, None) => return false,
        };

        report.conditions.iter().any(|(it, _)| is_rejected_login(it.remedy, it.setting.as_deref(), &it.message))
    }

    fn on_values_changed(&self) {
        if !self.stopping {
            self.span.in_scope(|| tracing::info!("restarting, because a config provider value has changed"));
            self.report(UnitEvent::ValuesChanged);
        }
    }
}

/// Returns whether a failure or a stall is a rejected login.
pub(super) fn is_about_login(diagnosis: &Diagnosis, message: Option<&str>) -> bool {
    let remedy = diagnosis.remedy.as_deref().and_then(Remedy::from_name);

    is_rejected_login(remedy, diagnosis.setting.as_deref(), message.unwrap_or_default())
}
