//! One line of a Condition block: operator, key, values.

use crate::{
    Context, Effect, Steps,
    context::Value,
    operator::{Match, Operand, Operator, Qualifier, Sense, Test},
};

/// AND over conditions of a statement; OR over the values of one.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Condition {
    pub(crate) operator: Operator,
    /// As written.
    pub(crate) name: Box<str>,
    /// In lower case.
    pub(crate) key: Box<str>,
    pub(crate) sight: Sight,
    pub(crate) operands: Box<[Operand]>,
}

/// What a condition can see of its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sight {
    /// Whatever the request carries.
    Request,
    /// Nothing: the key has no meaning in a policy of this kind.
    Absent,
    /// AWS documents no such key, so the name is probably misspelt.
    Unknown,
}

/// What finding a key among those of the request takes.
const LOOK_UP_STEPS: usize = 16;

impl Condition {
    /// True when the condition holds. Doubt counts against the caller: where a request value cannot
    /// be compared, or a single-valued operator meets several values, an Allow does not hold and a
    /// Deny does; an Allow on a key that does not exist does not hold either (B3).
    pub(crate) fn holds(&self, context: &Context, effect: Effect, steps: &Steps) -> bool {
        let in_doubt = effect == Effect::Deny;
        if !steps.take(LOOK_UP_STEPS) {
            return in_doubt;
        }
        if self.uses_unevaluated_key(context) {
            return in_doubt;
        }
        let values = self.values(context);
        // Asked before the operator: a negated one would hold for a misspelt name.
        if self.sight == Sight::Unknown && values.is_empty() && effect == Effect::Allow {
            return false;
        }
        // `Null` asks about absence itself, and so comes before absence is judged.
        if self.operator.test == Test::Null {
            return self
                .operands
                .contains(&Operand::Bool(self.is_null(context)));
        }
        if values.is_empty() {
            return self.holds_when_absent();
        }
        let satisfied =
            |value: &Value| self.satisfied_by(value, context, steps).unwrap_or(in_doubt);
        match (self.operator.qualifier, values) {
            (Some(Qualifier::ForAllValues), _) => values.iter().all(satisfied),
            (Some(Qualifier::ForAnyValue), _) => values.iter().any(satisfied),
            (None, [value]) => satisfied(value),
            (None, _) => in_doubt,
        }
    }

    /// The values that the condition sees.
    pub(crate) fn values<'a>(&self, context: &'a Context) -> &'a [Value] {
        match self.sight {
            Sight::Request | Sight::Unknown => context.values(&self.key),
            Sight::Absent => &[],
        }
    }

    /// Returns whether the key, or a variable in a value, is unevaluated in this request.
    fn uses_unevaluated_key(&self, context: &Context) -> bool {
        let in_operand = |operand: &Operand| match operand {
            Operand::Template(template) => template.uses_unevaluated_key(context),
            Operand::Arn(pattern) => pattern.uses_unevaluated_key(context),
            Operand::Number(_)
            | Operand::Binary(_)
            | Operand::Time(_)
            | Operand::Bool(_)
            | Operand::Network(_) => false,
        };
        context.has_unevaluated_keys()
            && (self.sight != Sight::Absent && context.is_unevaluated(&self.key)
                || self.operands.iter().any(in_operand))
    }

    fn is_null(&self, context: &Context) -> bool {
        match self.sight {
            Sight::Request | Sight::Unknown => context.is_null(&self.key),
            Sight::Absent => true,
        }
    }

    fn holds_when_absent(&self) -> bool {
        // Section 9.9: a missing key fails a positive operator and satisfies a negated one.
        match self.operator.qualifier {
            Some(Qualifier::ForAllValues) => true,
            Some(Qualifier::ForAnyValue) => self.operator.if_exists,
            None => self.operator.if_exists || self.operator.sense == Sense::Negated,
        }
    }

    /// None when the value's type does not fit the operator, or the steps ran out.
    fn satisfied_by(&self, value: &Value, context: &Context, steps: &Steps) -> Option<bool> {
        let mut any = false;
        for operand in &self.operands {
            if !steps.take(1) {
                return None;
            }
            match self.operator.test.compare(value, operand, context, steps) {
                Match::Yes => any = true,
                Match::No => {}
                Match::Incomparable => return None,
            }
        }
        // Of several values one is enough; for a negated operator none may match (section 9.9).
        Some(any == (self.operator.sense == Sense::Positive))
    }
}
