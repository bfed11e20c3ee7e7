//! The value of `--plan`, which names the plan that a person has approved.

use std::str::FromStr;

use operations::plan::reviewed::ReviewedForecast;

/// The hash of the steps, and after a dot the forecast, if the plan has one: `9bdda89b8c42.v2.95m.6c0e48`.
#[derive(Clone, Debug)]
pub(crate) struct ApprovedPlan {
    pub(crate) hash: String,
    pub(crate) forecast: Option<ReviewedForecast>,
}

impl FromStr for ApprovedPlan {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<ApprovedPlan, Self::Err> {
        // The value is often copied from the end of a sentence in a ticket.
        let text = text.trim().trim_end_matches('.');
        match text.split_once('.') {
            Some((hash, forecast)) => {
                Ok(ApprovedPlan { hash: hash.into(), forecast: Some(forecast.parse()?) })
            }
            None => Ok(ApprovedPlan { hash: text.into(), forecast: None }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(text: &str) -> (String, Option<String>) {
        let ApprovedPlan { hash, forecast } = text.parse().unwrap();
        (hash, forecast.map(|forecast| forecast.to_string()))
    }

    #[test]
    fn a_forecast_can_follow_the_hash() {
        assert_eq!(parts("9bdda89b..."), ("9bdda89b".into(), None));
        assert_eq!(parts(" 9bdda89b.v2.95m.6c0e48."), ("9bdda89b".into(), Some("v2.95m.6c0e48".into())));
    }

    #[test]
    fn a_damaged_forecast_is_refused() {
        assert!("9bdda89b.v2.95".parse::<ApprovedPlan>().is_err());
    }
}
